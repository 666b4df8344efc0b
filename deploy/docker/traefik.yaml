# In Traefik's place: two balancers with one VIP, and the agent that reads the labels of this host's containers. Put your
# hosts into traefik.toml, and the name of the network that your apps share with Traefik into NETWORK:
#
#   docker run --rm -v "$PWD/deploy/docker/keys:/keys" -w /keys tandem keygen
#   NETWORK=proxy docker compose -p tandem-proxy -f deploy/docker/traefik.yaml up -d
#
# docs/traffic/agents.md has the whole way.
services:
  lb1: &balancer
    image: ${TANDEM_IMAGE:-tandem}
    hostname: lb1
    command: ["lb", "--config", "/etc/tandem/traefik.toml"]
    cap_drop: ["ALL"]
    cap_add: ["NET_ADMIN", "NET_RAW", "SYS_NICE", "SETUID", "SETGID", "SETPCAP", "KILL"]
    read_only: true
    tmpfs: ["/run/tandem"]
    # The image has no certificate authorities, and needs them to trust the one that it orders from.
    volumes:
      - .:/etc/tandem # the folder, so that a reload sees a file that an editor has replaced
      - ./traefik.toml:/etc/tandem/tandem.toml:ro # where commands such as doctor look
      - /etc/ssl/certs/ca-certificates.crt:/etc/ssl/certs/ca-certificates.crt:ro
      - lb1:/var/lib/tandem
    secrets: ["gossip_key", "balancer_key"]
    networks:
      default:
        ipv4_address: 172.30.42.11
    stop_grace_period: 45s
    restart: unless-stopped

  lb2:
    <<: *balancer
    hostname: lb2
    volumes:
      - .:/etc/tandem
      - ./traefik.toml:/etc/tandem/tandem.toml:ro
      - /etc/ssl/certs/ca-certificates.crt:/etc/ssl/certs/ca-certificates.crt:ro
      - lb2:/var/lib/tandem
    networks:
      default:
        ipv4_address: 172.30.42.12

  # Middlewares that were labels of Traefik's own container belong here.
  docker:
    image: ${TANDEM_IMAGE:-tandem}
    hostname: docker
    command: ["agent", "--docker", "--gossip-key-file", "/run/secrets/gossip_key", "--join", "172.30.42.11,172.30.42.12"]
    # Whoever has this socket is as good as root on the host. The agent only asks.
    volumes: ["/var/run/docker.sock:/run/docker.sock", "agent:/var/lib/tandem-agent"]
    # There it keeps the settings of Traefik's container, which go on protecting the apps when that is removed.
    environment: ["STATE_DIRECTORY=/var/lib/tandem-agent"]
    cap_drop: ["ALL"]
    read_only: true
    secrets: ["gossip_key"]
    stop_grace_period: 30s
    restart: unless-stopped

networks:
  default:
    name: ${NETWORK:-proxy}
    ipam:
      config:
        - subnet: 172.30.42.0/24
          # Docker gives apps addresses from here only, never the VIP or a balancer's.
          ip_range: 172.30.42.128/25

volumes:
  lb1:
  lb2:
  agent:

secrets:
  gossip_key:
    file: ./keys/gossip.key
  balancer_key:
    file: ./keys/balancer.key
