# Apps whose images know nothing of Tandem: one agent asks this host's Docker
# which containers have the label tandem.pool, and announces each. Together with
# compose.yaml:
#
#   deploy/docker/compose.sh -f labels.yaml up -d --scale web=0 --scale app=5
services:
  app:
    image: ${TANDEM_IMAGE:-tandem} # in place of your own, unmodified
    command: ["webapp", "--listen", ":3000"]
    expose: ["3000"]
    labels:
      tandem.pool: web
      tandem.check: /healthz
    cap_drop: ["ALL"]
    networks: ["site"]
    restart: unless-stopped

  docker:
    image: ${TANDEM_IMAGE:-tandem}
    hostname: docker
    command: ["agent", "--docker", "--gossip-key-file", "/run/secrets/gossip_key", "--join", "172.30.42.42"]
    # Whoever has this socket is as good as root on the host. The agent only asks.
    volumes: ["/var/run/docker.sock:/run/docker.sock"]
    cap_drop: ["ALL"]
    read_only: true
    secrets: ["gossip_key"]
    networks: ["site"]
    stop_grace_period: 30s
    restart: unless-stopped
