# The lab's web app and its log forwarder, both under the agent.
FROM tandem-lab
COPY agent.toml forwarder.cfg /etc/tandem/
USER nobody
CMD ["agent", "--config", "/etc/tandem/agent.toml"]
