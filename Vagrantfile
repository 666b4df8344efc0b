# -*- mode: ruby -*-
# A whole site on your machine: two balancers that share the VIP 192.168.42.42,
# three web apps that join by themselves, and a client. It needs Go and git,
# with which it builds the package if dist has none:
#
#   vagrant up                        # with less memory: vagrant up lb1 lb2 web1 client
#   vagrant ssh client -c 'while sleep 0.2; do curl -sm1 http://192.168.42.42/; done'
#   vagrant halt --force lb1          # in another terminal: the client goes on
#   vagrant ssh lb2 -c 'sudo tandem status'
#
# The status pages are http://localhost:19361 and http://localhost:19362, and
# 'vagrant ssh client -c failover' shows what each fault costs.
#
# TANDEM_BOX may be the name, the file or the URL of a box of Debian or Ubuntu.
# Without KVM libvirt emulates the processors, which is slow, but works.
#
# To install a new build, run 'go run ./deploy/release' and 'vagrant provision'. libvirt
# on arm64 also needs the package qemu-efi-aarch64. Apple silicon needs at least Vagrant
# 2.4 and VirtualBox 7.1.
#
# docs/reference/known-limits.md says what is tested. With VirtualBox the machines share
# an internal network: its host-only networks do not allow 192.168.42.0/24 by
# default, so your own machine is not in it and looks through vagrant ssh.

require_relative "deploy/vagrant/boxes"
require_relative "deploy/vagrant/host"

BALANCERS = { "lb1" => "192.168.42.11", "lb2" => "192.168.42.12" }
APPS      = { "web1" => "192.168.42.21", "web2" => "192.168.42.22", "web3" => "192.168.42.23" }
CLIENTS   = { "client" => "192.168.42.50" }

# These commands build the package. Others, such as destroy, would refuse a Vagrantfile that uploads a missing file.
building    = %i[up provision reload]
has_package = File.file?(TandemHost.package) || (ARGV.map(&:to_sym) & building).any?

Vagrant.configure("2") do |config|
  # Only a trigger knows the provider. The box comes first, so that nobody waits for a package in vain.
  config.trigger.before(*building) do |trigger|
    trigger.name = "box and package"
    trigger.ruby do |env, machine|
      TandemHost::PREPARING.synchronize do
        TandemBoxes.fetch(env, machine)
        TandemHost.build_package
      end
    end
  end

  TandemBoxes.use(config)
  config.vm.box_check_update = false # it would ask the registry
  config.vm.boot_timeout = 900 # emulated machines are slow, above all when they start together
  config.ssh.connect_timeout = 120
  config.vm.synced_folder ".", "/vagrant", disabled: true
  config.vm.provider "libvirt" do |v|
    v.memory, v.cpus = TandemBoxes.memory("libvirt"), 1
    v.random model: "random"
    TandemHost.fit_libvirt(v)
  end
  config.vm.provider("virtualbox") { |v| v.memory, v.cpus = TandemBoxes.memory("virtualbox"), 1 }
  (%w[libvirt virtualbox] | TandemBoxes.installed.keys).each do |provider|
    config.vm.provider(provider) { |_, override| TandemBoxes.use(override, provider) }
  end

  BALANCERS.merge(APPS, CLIENTS).each do |name, address|
    config.vm.define name do |machine|
      machine.vm.hostname = name
      machine.vm.network "private_network", ip: address, virtualbox__intnet: "tandem",
                                            libvirt__network_name: "tandem", libvirt__dhcp_enabled: false
      machine.vm.provision "shell", path: "deploy/vagrant/quiet.sh"
      if CLIENTS.key?(name)
        ["deploy/demo/failover.sh", "deploy/examples/haproxy.cfg.tmpl", TandemHost.client_key].each do |file|
          machine.vm.provision "file", source: file, destination: "/tmp/#{File.basename(file)}"
        end
        machine.vm.provision "shell", path: "deploy/vagrant/client.sh", args: BALANCERS.merge(APPS).map { |pair| pair.join("=") }
        next
      end
      machine.vm.provision "shell", path: "deploy/vagrant/admit.sh", args: [TandemHost.client_public_key]
      machine.vm.provision "file", source: TandemHost.package, destination: "/tmp/tandem.deb" if has_package
      # Vagrant's own interface has the same address in every machine, so each is told which address is its own.
      if BALANCERS.key?(name)
        machine.vm.network "forwarded_port", guest: 1936, host_ip: "127.0.0.1", host: 19360 + name[/\d+/].to_i
        machine.vm.provision "file", source: "deploy/examples/small.toml", destination: "/tmp/tandem.toml"
        machine.vm.provision "shell", path: "deploy/vagrant/balancer.sh", args: [address]
      else
        machine.vm.provision "shell", path: "deploy/vagrant/app.sh", args: [address, *BALANCERS.values]
      end
    end
  end
end
