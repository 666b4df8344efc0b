package delivery

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// vagrantHost returns a folder with the files that Vagrant reads and some more, on a host of that architecture.
func vagrantHost(t *testing.T, architecture string, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "deploy/vagrant"), os.DirFS("../../../deploy/vagrant")); err != nil {
		t.Fatal(err)
	}
	run(t, "", nil, "cp", "../../../Vagrantfile", dir)
	run(t, dir, nil, "sed", "-i", fmt.Sprintf("$a def TandemHost.architecture; %q; end", architecture), "deploy/vagrant/host.rb")
	for name, text := range files {
		run(t, dir, nil, "sh", "-ec", `mkdir -p "$(dirname "$0")"; echo "$1" > "$0"; chmod +x "$0"`, name, text)
	}
	return dir
}

func TestEachProviderGetsABoxWithoutTheRegistry(t *testing.T) {
	t.Parallel()
	need(t, "ruby", "ruby")
	const (
		script = `module Vagrant; def self.user_data_path; "."; end; end
require "./deploy/vagrant/boxes"
print [*TandemBoxes.choose(ARGV[0]), TandemBoxes.memory(ARGV[0])].compact.join(" ")`
		bento     = "boxes/bento-VAGRANTSLASH-debian-12/1/"
		canonical = `tandem-ubuntu-22.04 https://cloud-images.ubuntu.com/\S+ 1024`
		none      = "tandem-no-box 512"
	)
	for _, c := range []struct{ provider, architecture, file, variable, want string }{
		{"virtualbox", "amd64", "dist/debian.box", "", canonical},
		{"virtualbox", "amd64", bento + "libvirt/metadata.json", "", canonical},
		{"virtualbox", "amd64", "boxes/bento-VAGRANTSLASH-debian-10/1/virtualbox/metadata.json", "", canonical},
		{"virtualbox", "amd64", bento + "virtualbox/metadata.json", "", "bento/debian-12 512"},
		{"virtualbox", "arm64", bento + "amd64/virtualbox/metadata.json", "", none},
		{"parallels", "arm64", bento + "arm64/parallels/metadata.json", "", "bento/debian-12 512"},
		{"libvirt", "amd64", "boxes/generic-VAGRANTSLASH-ubuntu2204/1/libvirt/metadata.json", "", "generic/ubuntu2204 1024"},
		{"libvirt", "amd64", "my.box", "", none},
		{"libvirt", "arm64", "dist/debian.box", "", none},
		{"libvirt", "amd64", "dist/debian.box", "", `tandem-debian-\d+ file:///.+/dist/debian.box 512`},
		{"libvirt", "amd64", "dist/debian.box", "my/box", "my/box 512"},
		{"libvirt", "amd64", "my.box", "my.box", `tandem-my-\d+ file:///.+/my.box 512`},
		{"libvirt", "arm64", "my.box", "https://example.com/a.box", `tandem-url-\w+ https://example.com/a.box 512`},
	} {
		dir := vagrantHost(t, c.architecture, map[string]string{c.file: ""})
		got := run(t, dir, []string{"TANDEM_BOX=" + c.variable}, "ruby", "-e", script, c.provider)
		if !regexp.MustCompile("^" + c.want + "$").MatchString(got) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// Vagrant makes the same check before it destroys a machine, and with libvirt also before halt and ssh.
func TestTheVagrantfileIsValidWithoutAPackage(t *testing.T) {
	testenv.ForCI(t)
	t.Parallel()
	need(t, "vagrant", "vagrant")
	dir := vagrantHost(t, "amd64", map[string]string{"bin/VBoxManage": "#!/bin/sh\necho 7.0.0r1"})
	run(t, "../../../deploy", nil, "cp", "-r", "demo", "examples", filepath.Join(dir, "deploy"))
	run(t, dir, []string{
		"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "VAGRANT_HOME=" + t.TempDir(), "VAGRANT_CHECKPOINT_DISABLE=1", "VAGRANT_DEFAULT_PROVIDER=virtualbox",
	}, "vagrant", "validate")
}

// The real Vagrant runs with stand-ins for VirtualBox, for the server of the box, and for a Go that ends the run.
func TestVagrantBuildsThePackageOnlyOnceItHasABox(t *testing.T) {
	testenv.ForFullCI(t)
	t.Parallel()
	need(t, "vagrant", "vagrant")
	boxes := t.TempDir()
	run(t, boxes, nil, "sh", "-ec", `echo '{"provider": "virtualbox"}' > metadata.json; tar -cf good.box metadata.json`)
	server := httptest.NewServer(http.FileServer(http.Dir(boxes)))
	defer server.Close()
	for _, c := range []struct {
		box, want string
		builds    bool
	}{
		{"", "no box for virtualbox on arm64.*deploy/docker/up.sh", false},
		{server.URL + "/gone.box", "404.*deploy/docker/up.sh", false},
		{server.URL + "/good.box", "Successfully added box", true},
	} {
		dir := vagrantHost(t, "arm64", map[string]string{"bin/VBoxManage": "#!/bin/sh\necho 7.0.0r1", "bin/go": "#!/bin/sh\nexit 1"})
		env := []string{
			"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "TANDEM_BOX=" + c.box, "VAGRANT_HOME=" + t.TempDir(), "VAGRANT_CHECKPOINT_DISABLE=1",
			"VAGRANT_SERVER_URL=" + server.URL, "https_proxy=" + server.URL, "no_proxy=127.0.0.1", // no request leaves this machine
		}
		_, err := command(dir, env, "vagrant", "up", "--provider", "virtualbox")
		said := fmt.Sprint(err)
		if !regexp.MustCompile("(?s)"+c.want).MatchString(said) || strings.Contains(said, "Building Tandem's package") != c.builds {
			t.Errorf("%+v: got %s", c, said)
		}
	}
}
