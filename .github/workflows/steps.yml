name: steps
on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of .ci/run
        type: string
        required: true

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run wants a bare Debian, and makes namespaces and containers of its own.
    container:
      image: golang:1.27.5-bookworm
      # With cgroup v2, a private cgroup namespace has the job's processes in its root, which can then give no
      # controllers to nested containers.
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # some tests build the released versions
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update -q && apt-get install -q -y docker.io docker-compose
      # The runner mounts the host's Docker socket here. The tests need a daemon that shares their files and network.
      - name: Start a Docker daemon inside the job's container
        run: |
          umount /var/run/docker.sock
          dockerd > "$RUNNER_TEMP/dockerd.log" 2>&1 &
          timeout 60 sh -c 'until docker version; do sleep 1; done' || { cat "$RUNNER_TEMP/dockerd.log"; exit 1; }
      - name: Allow user namespaces, which Ubuntu's kernel refuses to ordinary users
        run: echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: .ci/run ${{ inputs.arguments }}
