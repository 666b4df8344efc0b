# One balancer of a pair on two hosts. Each host gets this file as compose.yaml,
# in a folder of its own. docs/start/containers.md has the steps.
services:
  lb:
    image: tandem
    command: ["lb", "--config", "/etc/tandem/tandem.toml"]
    # The VIP goes on the host's own interface, and the balancer has the host's name.
    network_mode: host
    # On a busy host, add SYS_NICE, so that adverts are sent at real-time priority. Some kernels also need
    # cpu_rt_runtime for that. If the priority is refused, the log says so at the start.
    cap_add: ["NET_ADMIN"]
    read_only: true
    tmpfs: ["/run"]
    # The folder is writable for 'tandem init' and 'tandem apply'.
    volumes: ["./config:/etc/tandem", "state:/var/lib/tandem"]
    environment:
      STATE_DIRECTORY: /var/lib/tandem
    # 15 s more than proxy.drain_time. A balancer ends sooner if its connections do.
    stop_grace_period: 5m15s
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "/usr/bin/tandem", "status", "--health"]
      interval: 10s

volumes:
  state:
