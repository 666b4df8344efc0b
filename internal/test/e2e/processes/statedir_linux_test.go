package processes

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestWithoutSystemdABalancerStoresItsStateInVarLib(t *testing.T) {
	s := rig.NewSite(t)
	varLib, file := t.TempDir(), filepath.Join(t.TempDir(), "tandem.toml")
	rig.Write(t, file, rig.PairConf("")+`backends = ["192.168.42.21:3000", "192.168.42.22:3000"]`)
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.Start("web2", "webapp", "--listen", ":3000", "--name", "web2")
	s.Logs["lb1"] = new(testsite.Tail)
	start := func(mountOptions string) {
		const script = `mount --bind -o "$1" "$2" /var/lib; unset STATE_DIRECTORY; exec "$3" lb --config "$4"`
		p, err := s.Hosts["lb1"].Start(lab.Command{
			Path: "/bin/sh", Args: []string{"-ec", script, "sh", mountOptions, varLib, s.Exe("lb1"), file}, Stderr: s.Logs["lb1"],
		})
		s.Must(err)
		s.Procs["lb1"] = p
		s.UntilOwnedBy("lb1")
	}
	stop := func() {
		s.Signal("lb1", syscall.SIGTERM)
		s.Must(s.Ended("lb1"))
	}
	start("rw")
	s.UntilServedBy("web1", "web2")
	s.Run("lb1", "drain", "192.168.42.22:3000")
	stop()
	if _, err := os.Stat(filepath.Join(varLib, "tandem", "backends")); err != nil {
		t.Fatal(err)
	}
	start("rw")
	s.UntilOverridden("lb1", "192.168.42.22:3000", "drain")
	s.UntilServedBy("web1")
	stop()
	start("ro")
	s.UntilStatusSays("lb1", "read-only file system")
}
