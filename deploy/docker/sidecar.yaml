# An image that you cannot change, with the agent beside it: they share a
# network, so the agent checks the app on its loopback address and announces it.
# Stop the agent first, as Compose does: then no request is lost.
# Together with compose.yaml:
#
#   deploy/docker/compose.sh -f sidecar.yaml up -d
services:
  plain:
    image: ${TANDEM_IMAGE:-tandem} # in place of your own, unmodified
    command: ["webapp", "--listen", ":3000", "--name", "plain"]
    cap_drop: ["ALL"]
    networks: ["site"]
    restart: unless-stopped

  plain-agent:
    image: ${TANDEM_IMAGE:-tandem}
    command: ["agent", "--pool", "web", "--port", "3000", "--check", "/healthz",
              "--gossip-key-file", "/run/secrets/gossip_key", "--join", "172.30.42.42"]
    network_mode: "service:plain"
    cap_drop: ["ALL"]
    read_only: true
    secrets: ["gossip_key"]
    stop_grace_period: 30s
    restart: unless-stopped
