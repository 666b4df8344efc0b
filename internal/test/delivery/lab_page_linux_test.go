package delivery

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A user who is not root follows the lab's page in order, once with each balancer active, and sees what the page shows.
func TestTheDockerLabIsWordForWord(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	page, err := doctest.Read("../../../deploy/docker/lab/README.md")
	if err != nil {
		t.Fatal(err)
	}
	d, folder := labDesk(t)
	d.env = append(d.env, "LAB_BASE="+labBase(t), "HOME="+filepath.Dir(folder))
	keepImages(t, "tandem", "tandem-lab", "tandem-lab-web", "tandem-lab-mine")
	d.user = strings.TrimSpace(run(t, "", nil, "stat", "-Lc", "%g", "/run/docker.sock")) // the desk's user has the group of its number
	run(t, "", nil, "chown", "-R", d.user+":"+d.user, filepath.Dir(folder))
	for _, active := range []string{"lb1", "lb2"} {
		t.Run(active, func(t *testing.T) {
			s := &student{t: t, desk: d, folder: folder}
			t.Cleanup(s.cleanUp)
			for i, b := range page.Blocks {
				switch {
				case isOutput(b) && b.Under == "Set up":
					s.sees("tandem backends web | grep -c ' up '", "2")
					s.sees(fmt.Sprintf(`[ "$(active)" = %s ] || tandem handover; active`, active), active)
					s.sees("compose exec -T web busybox find /run /etc/tandem -name '*key' | xargs", "/run/secrets/gossip_key")
				case isOutput(b):
				case b.TOML():
					s.adds(b.Text())
				case i+1 < len(page.Blocks) && isOutput(page.Blocks[i+1]):
					last := len(b.Lines) - 1
					s.types(b.Lines[:last]...)
					s.sees(b.Lines[last], page.Blocks[i+1].Lines...)
				case b.Lines[0] == "kill $!": // HAProxy's count could still be the one from before the app was killed
					s.sees("tandem backends web | grep -c ' up '", "2")
					fallthrough
				default:
					s.types(b.Lines...)
				}
			}
			labNetworkIsFree(t)
			s.must("rm -rf deploy/docker/keys deploy/docker/run") // that needs no root
		})
	}
}

func isOutput(b doctest.Block) bool { return strings.HasPrefix(b.Intro, "You see") }

// labBase makes an image from Debian's packages that stands in for debian:bookworm-slim, and returns its name. It has the
// lab's packages already, so containers need no way out.
func labBase(t *testing.T) string {
	t.Helper()
	const image, packages = "tandem-lab-base", "haproxy,busybox"
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(cache, "tandem-delivery", suite+","+packages+".tar")
	if info, err := os.Stat(file); err != nil || time.Since(info.ModTime()) > keptFor {
		run(t, "", []string{"TMPDIR=" + bareSystems.dir}, "mmdebstrap", "--quiet", "--variant=apt", "--format=tar", "--include="+packages, suite, file+".new")
		run(t, "", nil, "mv", file+".new", file)
	}
	keepImages(t, image)
	run(t, "", nil, "docker", "import", file, image)
	return image
}

// A student types lines at a desk. Each line gets a shell of its own, so the student keeps what a terminal would keep.
type student struct {
	t       *testing.T
	desk    *desk
	folder  string
	exports string
	job     string // the ID of the process in the background; empty: there is none
}

func (s *student) try(line string) (string, error) { return s.desk.try(s.folder, s.exports+line) }

func (s *student) must(line string) string {
	s.t.Helper()
	out, err := s.try(line)
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

func (s *student) types(lines ...string) {
	s.t.Helper()
	for _, line := range lines {
		switch command, background := strings.CutSuffix(line, " &"); {
		case strings.HasPrefix(line, "export "):
			s.exports += line + "; "
		case background:
			s.job = s.must(command + " > job.log 2>&1 & echo $!")
		case line == "kill $!":
			s.must("kill " + s.job)
			s.job = ""
		default:
			s.must(line)
		}
	}
}

// sees repeats a line until its output has these lines.
func (s *student) sees(line string, want ...string) {
	s.t.Helper()
	testenv.Until(s.t, fmt.Sprintf("%s shows %q", line, want), func() (bool, string) {
		out, err := s.try(line)
		return doctest.Shows(out, want...), fmt.Sprint(out, err)
	})
}

// adds adds a block to the balancers' file, which it replaces as an editor does.
func (s *student) adds(block string) {
	s.t.Helper()
	s.must("cd deploy/docker/lab/balancer; cat tandem.toml - > new << 'END'\n" + block + "END\nmv new tandem.toml")
}

func (s *student) cleanUp() {
	if s.job != "" {
		out, err := s.try("cat job.log; kill " + s.job)
		s.t.Log(out, err)
	}
	if s.t.Failed() {
		out, err := s.try("cd deploy/docker/lab/bin; ./compose logs --no-color --tail 30; ./compose down -v --remove-orphans -t 1")
		s.t.Log(out, err)
	}
	s.must("git checkout -q .")
}
