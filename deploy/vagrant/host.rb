# What the Vagrantfile needs from the machine on which Vagrant runs.
require "etc"
require "fileutils"
require "openssl"

module TandemHost
  module_function

  def root
    File.expand_path("../..", __dir__)
  end

  # On Apple's processors Vagrant may be a program for amd64, but the kernel's version tells.
  def architecture
    Etc.uname.values_at(:machine, :version).join =~ /arm64|aarch64/i ? "arm64" : "amd64"
  end

  # The newest package, or nil.
  def package
    Dir.glob("dist/tandem_*_#{architecture}.deb", base: root).map { |name| File.join(root, name) }.max_by { |f| File.mtime(f) }
  end

  def build_package
    # Vagrant switches Ruby's warnings off, and warn with them.
    $stderr.puts "Building Tandem's package. The first time, that takes some minutes."
    case system("go", "run", "./deploy/release", "dist", architecture, chdir: root, out: :err)
    when nil then abort "Building the package needs Go 1.26 or newer, and git. Install them, and run this command again."
    when false then abort "The package could not be built."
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

  # The name or the file of the box for a provider.
  def box(provider)
    return ENV["TANDEM_BOX"] unless ENV["TANDEM_BOX"].to_s.empty?
    return "bento/debian-12" unless provider == "libvirt"
    return "cloud-image/debian-12" if architecture == "arm64"

    own = File.join(root, "dist", "debian.box")
    File.file?(own) ? own : "debian/bookworm64"
  end

  def use_box(config, provider = nil)
    name = box(provider)
    if File.file?(name)
      config.vm.box_url = "file:///#{File.expand_path(name).delete_prefix("/")}"
      # Vagrant keeps a copy under the name, so a file that was built again gets another name.
      name = "tandem-#{File.basename(name, ".box")}-#{File.mtime(name).to_i}"
    end
    config.vm.box = name
  end
end
