# -*- mode: ruby -*-
# A whole site on your machine: two balancers that share the VIP 192.168.42.42,
# three web apps that join by themselves, and a client, from the package built here:
#
#   deploy/release.sh dist amd64
#   sudo deploy/vagrant/box.sh        # for libvirt; or name any box in TANDEM_BOX
#   vagrant up                        # with less memory: vagrant up lb1 lb2 web1 client
#   vagrant ssh client -c 'while sleep 0.2; do curl -sm1 http://192.168.42.42/; done'
#   vagrant halt --force lb1          # in another terminal: the client goes on
#   vagrant ssh lb2 -c 'sudo tandem status'
#
# The status pages are http://localhost:19361 and http://localhost:19362, and
# deploy/demo/failover.sh vagrant shows what each fault costs.
#
# TANDEM_BOX is the name of a box of Debian or Ubuntu, or the file of one.
# Without KVM libvirt emulates the processors, which is slow, but works.
#
# docs/install.md says what of this has been run. With VirtualBox the machines share
# an internal network: its host-only networks do not allow 192.168.42.0/24 by
# default, so your own machine is not in it and looks through vagrant ssh.

ARCHITECTURE = RbConfig::CONFIG["host_cpu"] =~ /arm64|aarch64/ ? "arm64" : "amd64"
PACKAGE      = Dir.glob(File.join(__dir__, "dist", "tandem_*_#{ARCHITECTURE}.deb")).max_by { |f| File.mtime(f) }
OWN_BOX      = File.join(__dir__, "dist", "debian.box")
BOX          = ENV["TANDEM_BOX"] || (File.file?(OWN_BOX) ? OWN_BOX : "debian/bookworm64")
BALANCERS    = { "lb1" => "192.168.42.11", "lb2" => "192.168.42.12" }
APPS         = { "web1" => "192.168.42.21", "web2" => "192.168.42.22", "web3" => "192.168.42.23" }
CLIENTS      = { "client" => "192.168.42.50" }

if ARGV.include?("up") && !PACKAGE
  abort "There is no package to install in the machines. Build it first, on Linux:\n" \
        "  deploy/release.sh dist #{ARCHITECTURE}"
end

if ARGV.include?("up") && !ENV["TANDEM_BOX"] && BOX != OWN_BOX
  warn "There is no dist/debian.box, so #{BOX} is taken from Vagrant's registry, which is closing.\n" \
       "Build a box for libvirt with 'sudo deploy/vagrant/box.sh', or name another one in TANDEM_BOX."
end

Vagrant.configure("2") do |config|
  if File.file?(BOX)
    # Vagrant keeps a copy under the name, so a file that was built again gets another name.
    config.vm.box     = "tandem-#{File.basename(BOX, ".box")}-#{File.mtime(BOX).to_i}"
    config.vm.box_url = "file://#{File.expand_path(BOX)}"
  else
    config.vm.box = BOX
  end
  config.vm.boot_timeout = 900 # emulated machines are slow, above all when they start together
  config.ssh.connect_timeout = 120
  config.vm.synced_folder ".", "/vagrant", disabled: true
  config.vm.provider "libvirt" do |v|
    v.memory, v.cpus = 512, 1
    v.random model: "random"
    unless File.exist?("/dev/kvm")
      v.driver    = "qemu"
      v.cpu_mode  = "custom"
      v.cpu_model = "qemu64"
    end
  end
  config.vm.provider("virtualbox") { |v| v.memory, v.cpus = 512, 1 }

  BALANCERS.merge(APPS, CLIENTS).each do |name, address|
    config.vm.define name do |machine|
      machine.vm.hostname = name
      machine.vm.network "private_network", ip: address, virtualbox__intnet: "tandem",
                                            libvirt__network_name: "tandem", libvirt__dhcp_enabled: false
      # Each machine has a first interface of Vagrant's with the same address
      # everywhere, so that they are told which address is theirs.
      if CLIENTS.key?(name)
        machine.vm.provision "shell", path: "deploy/vagrant/client.sh"
        next
      end
      machine.vm.provision "file", source: PACKAGE.to_s, destination: "/tmp/tandem.deb"
      if BALANCERS.key?(name)
        machine.vm.network "forwarded_port", guest: 1936, host: 19360 + name[/\d+/].to_i
        machine.vm.provision "file", source: "deploy/examples/small.toml", destination: "/tmp/tandem.toml"
        machine.vm.provision "shell", path: "deploy/vagrant/balancer.sh", args: [address]
      else
        machine.vm.provision "shell", path: "deploy/vagrant/app.sh", args: [address, *BALANCERS.values]
      end
    end
  end
end
