# What the Vagrantfile needs from the machine on which Vagrant runs.
require "etc"
require "fileutils"
require "openssl"

module TandemHost
  PREPARING = Mutex.new # machines may start in parallel

  module_function

  def root
    File.expand_path("../..", __dir__)
  end

  # On Apple's processors Vagrant may be a program for amd64, but the kernel's version tells.
  def architecture
    Etc.uname.values_at(:machine, :version).join =~ /arm64|aarch64/i ? "arm64" : "amd64"
  end

  def amd64?
    architecture == "amd64"
  end

  # The newest package, or the one that build_package will make.
  def package
    built = Dir.glob("dist/tandem_*_#{architecture}.deb", base: root).map { |name| File.join(root, name) }
    built.max_by { |file| File.mtime(file) } || File.join(root, "dist", "latest", "tandem_#{architecture}.deb")
  end

  def build_package
    return if File.file?(package)

    # Vagrant switches Ruby's warnings off, and warn with them.
    $stderr.puts "Building Tandem's package. The first time, that takes some minutes."
    case system("go", "run", "./deploy/release", "dist", architecture, chdir: root, out: :err)
    when nil then stop "Building the package needs Go 1.27 or newer, and git. Install them, and run this command again."
    when false then stop "The package could not be built."
    end
  end

  # The file of the key with which the client logs in to the other machines. Each clone makes its own.
  def client_key
    file = File.join(root, ".vagrant", "client.key")
    unless File.size?(file)
      FileUtils.mkdir_p(File.dirname(file))
      File.binwrite(file, OpenSSL::PKey::RSA.new(3072).to_pem, perm: 0o600)
    end
    file
  end

  # Its line for authorized_keys (RFC 4253, section 6.6).
  def client_public_key
    key = OpenSSL::PKey::RSA.new(File.read(client_key))
    "ssh-rsa " + [[7, "ssh-rsa", key.e.to_s(0), key.n.to_s(0)].pack("Na*a*a*")].pack("m0")
  end

  # libvirt's defaults are those of a PC with KVM.
  def fit_libvirt(domain)
    unless amd64?
      domain.machine_arch = "aarch64"
      domain.machine_type = "virt"
      domain.cpu_mode     = "host-passthrough"
      domain.loader       = arm_firmware
      domain.features     = [] # ACPI would need a writable flash for each machine
      domain.inputs       = [] # there is no PS/2 mouse
      domain.video_type   = "virtio"
    end
    return if File.exist?("/dev/kvm")

    domain.driver    = "qemu"
    domain.cpu_mode  = "custom"
    domain.cpu_model = amd64? ? "qemu64" : "cortex-a57"
  end

  # The UEFI loader of Fedora, or else that of Debian and Ubuntu.
  def arm_firmware
    Dir.glob("/usr/share/edk2/aarch64/QEMU_EFI.fd").first || "/usr/share/AAVMF/AAVMF_CODE.fd"
  end

  # Ends Vagrant with a message. It would catch abort in each machine's thread, and print a backtrace.
  def stop(message)
    $stderr.puts message
    exit! 1
  end
end
