# The image of the teaching lab: Tandem with a shell, HAProxy and BusyBox. up.sh builds it.
ARG LAB_BASE=debian:bookworm-slim
FROM ${LAB_BASE}
RUN dpkg -s haproxy busybox > /dev/null 2>&1 || \
    { apt-get update && apt-get install -y --no-install-recommends haproxy busybox && rm -rf /var/lib/apt/lists/*; }
# Your group on the host, which may use the balancers' control sockets.
ARG STUDENT_GID=0
RUN groupadd --non-unique --gid "$STUDENT_GID" student
COPY --from=tandem /usr/bin/tandem /usr/bin/tandem
ENTRYPOINT ["/usr/bin/tandem"]
