# The packages, without their files: nfpm.go appends those of contents.go.
name: tandem
version: ${VERSION}
version_schema: none
arch: ${ARCHITECTURE}
maintainer: Tandem maintainers <maintainers@users.noreply.github.com>
homepage: https://github.com/tandem-lb/tandem
license: Apache-2.0
section: net
priority: optional
recommends: [ca-certificates]
suggests: [logrotate]
description: |
  high-availability load balancer in one binary
  Two or more balancers share a virtual IP and all carry the proxy; web apps
  join by gossip and are served at once. It does the work of keepalived,
  HAProxy, Serf, a config templater and a process supervisor.

  This package starts nothing: a balancer runs once you have written
  /etc/tandem/tandem.toml and enabled tandem.service; beside a web app that is
  /etc/tandem/agent.toml and tandem-agent.service.
disable_globbing: true
rpm:
  summary: High-availability load balancer in one binary
  group: System/Daemons
  buildhost: localhost # the same wherever it is built
overrides:
  deb:
    scripts:
      postinstall: deploy/deb/postinst
      preremove: deploy/deb/prerm
      postremove: deploy/deb/postrm
  rpm:
    scripts:
      postinstall: deploy/rpm/post
      preremove: deploy/rpm/preun
      postremove: deploy/rpm/postun
