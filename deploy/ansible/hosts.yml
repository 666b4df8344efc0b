---
# An inventory: two balancers and a web app. Keys stand nowhere in it: they are
# files on the control machine, made by the first run.
all:
  vars:
    ansible_user: root
    tandem_package: "{{ query('ansible.builtin.fileglob', playbook_dir + '/../../dist/tandem_*_amd64.deb') | sort | last }}"
  children:
    balancers:
      hosts:
        lb1: {ansible_host: 192.168.42.11}
        lb2: {ansible_host: 192.168.42.12}
      vars:
        # Flags that differ from host to host.
        tandem_flags: --advertise={{ ansible_host }}
        # The same file on all balancers; names of files in it are whole. With
        # apply = true a change reaches all of them or none, also a new VIP.
        tandem_config: |
          [cluster]
          join              = ["192.168.42.11", "192.168.42.12"]
          gossip_key_file   = "/etc/tandem/gossip.key"
          balancer_key_file = "/etc/tandem/balancer.key"
          apply             = true

          [[vip]]
          address = "192.168.42.42"

          [[frontend]]
          listen = ":80"
          pool   = "web"

          [pool.web]
          check = { http = "/healthz" }
    apps:
      hosts:
        web1: {ansible_host: 192.168.42.21}
      vars:
        tandem_agent_config: |
          [cluster]
          join            = ["192.168.42.42"]
          gossip_key_file = "/etc/tandem/gossip.key"

          [[app]]
          pool    = "web"
          port    = 3000
          addr    = "{{ ansible_host }}"
          process = "webapp"
          check   = { http = "/healthz" }

          # In place of your app's own command.
          [process.webapp]
          command = ["/usr/bin/tandem", "webapp", "--listen", ":3000"]
