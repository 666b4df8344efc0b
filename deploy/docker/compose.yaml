# Two balancers with one VIP, and as many web apps as you like, on one network.
# With Compose v2 (docker compose) or docker-compose 1.29:
#
#   deploy/docker/up.sh
#   deploy/docker/compose.sh up -d --scale web=5
#   curl http://172.30.42.42/
#
# Without these scripts, name the project with -p. Compose would take the name of
# this folder, which other projects on your host may have, too.
#
# Apps have no fixed addresses or names: they join by themselves, through the
# VIP, and leave by themselves.
#
# If you adapt this file:
# - Set stop_grace_period 15 s above drain_time, or Docker kills a draining balancer.
# - Add :ro to the mount of this folder unless you mount files below it. Otherwise root in a
#   balancer can change the scripts here.
# - Give apps only the gossip key. For an app that is not root, give the key file mode 640 and a
#   group that is listed in group_add.
# - If you cannot add an agent to an image, use labels or sidecar.yaml.
# - Dockerfile.build builds the image without Go on the host.
# - If Docker has created the folders keys and run, as it does without up.sh, only root can remove
#   them.
services:
  lb1: &balancer
    image: ${TANDEM_IMAGE:-tandem}
    hostname: lb1
    command: ["lb", "--config", "/etc/tandem/tandem.toml"]
    # Not privileged. The first two are for addresses and ARP, the third for adverts in time, the others to run the proxy as another user.
    cap_drop: ["ALL"]
    cap_add: ["NET_ADMIN", "NET_RAW", "SYS_NICE", "SETUID", "SETGID", "SETPCAP", "KILL"]
    read_only: true
    # The whole folder is mounted, so that a reload sees a file that an editor has replaced. It has the keys: never give it to an app.
    # It is not read-only, since Docker could then mount no further file below it.
    # The control socket is on the host, too: tandem status --socket deploy/docker/run/lb1/control.sock
    # If that folder cannot hold sockets, build.sh chooses the volumes sockets-lb1 and sockets-lb2, in the file .env.
    volumes: [".:/etc/tandem", "${TANDEM_SOCKETS:-./run/}lb1:/run/tandem", "lb1:/var/lib/tandem"]
    secrets: ["gossip_key", "balancer_key"]
    networks:
      site:
        ipv4_address: 172.30.42.11
    # A stopped balancer hands over, and its connections may end: more than
    # drain_time and 10 s.
    stop_grace_period: 45s
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "/usr/bin/tandem", "status", "--health"]
      interval: 5s
      timeout: 3s
      retries: 3

  lb2:
    <<: *balancer
    hostname: lb2
    volumes: [".:/etc/tandem", "${TANDEM_SOCKETS:-./run/}lb2:/run/tandem", "lb2:/var/lib/tandem"]
    networks:
      site:
        ipv4_address: 172.30.42.12

  web:
    build:
      context: .
      dockerfile: Dockerfile.app
      args:
        TANDEM_IMAGE: ${TANDEM_IMAGE:-tandem}
    image: ${TANDEM_APP_IMAGE:-tandem-app}
    cap_drop: ["ALL"]
    read_only: true
    secrets: ["gossip_key"]
    networks: ["site"]
    stop_grace_period: 30s
    restart: unless-stopped

  # Passes two ports of localhost on to the VIP. Docker can publish only a container's own address.
  relay:
    image: ${TANDEM_IMAGE:-tandem}
    command: ["demo-relay", "172.30.42.42:80", "172.30.42.42:1936"]
    # up.sh writes the ports to the file .env. Without them, Docker takes free ones.
    ports: ["127.0.0.1:${RELAY_SITE_PORT:-}:80", "127.0.0.1:${RELAY_STATUS_PORT:-}:1936"]
    cap_drop: ["ALL"]
    read_only: true
    networks: ["site"]
    restart: unless-stopped

networks:
  site:
    ipam:
      config:
        - subnet: 172.30.42.0/24
          # Docker gives apps addresses from here only, never the VIP or a balancer's.
          ip_range: 172.30.42.128/25

volumes:
  lb1:
  lb2:
  sockets-lb1:
  sockets-lb2:

secrets:
  gossip_key:
    file: ./keys/gossip.key
  balancer_key:
    file: ./keys/balancer.key
