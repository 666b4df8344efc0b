# What the teaching lab changes in ../compose.yaml. bin/compose reads both, so paths begin in that file's folder.
services:
  lb1: &balancer
    image: tandem-lab
    container_name: lb1
    init: true # reaps the HAProxy that a reload has replaced
    volumes: ["./lab/balancer:/etc/tandem"]
    tmpfs: ["/tmp"]

  lb2:
    <<: *balancer
    container_name: lb2

  web:
    build:
      context: lab/web
      dockerfile: Dockerfile
    image: tandem-lab-web
    group_add: ["61900"] # may read the gossip key
    tmpfs: ["/tmp"]
    depends_on: ["collector"]

  collector:
    image: tandem-lab
    entrypoint: ["haproxy", "-f", "/etc/collector/collector.cfg"]
    init: true
    user: nobody
    cap_drop: ["ALL"]
    volumes: ["./lab/collector:/etc/collector:ro"]
    networks:
      site:
        ipv4_address: 172.30.42.20
    restart: unless-stopped

  # Your own app.
  mine:
    build: lab/mine
    image: tandem-lab-mine
    group_add: ["61900"]
    secrets: ["gossip_key"]
    networks: ["site"]
    stop_grace_period: 30s
