# Put your own image here. This app is not root, has no /healthz, and listens only after six seconds.
FROM tandem-lab
RUN echo "Hello from my app" > /srv/index.html
USER nobody

# These lines put it under the agent. CMD is the app's own command, and must come after ENTRYPOINT.
COPY --from=tandem /usr/bin/tandem /usr/bin/tandem
ENTRYPOINT ["/usr/bin/tandem", "agent", "--pool", "own", "--port", "8000", "--check", "/healthz", \
            "--gossip-key-file", "/run/secrets/gossip_key", "--join", "172.30.42.42", "--"]
CMD ["sh", "-c", "sleep 6; exec busybox httpd -f -p 8000 -h /srv"]
