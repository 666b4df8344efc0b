package apply

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestApplyCarriesTheLongestListOfNetworks(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "curl: apt-get install curl")
	}
	var others strings.Builder
	for i := range 199_999 {
		fmt.Fprintf(&others, "%d.%d.%d.0/%d\r\n", 10+i>>16, byte(i>>8), byte(i), 25+i%8)
	}
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	list := filepath.Join(p.Dirs["lb1"], "blocked.txt")
	const deny = "deny_files = [\"blocked.txt\"]\n"
	p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81)+deny+rig.PlainWeb(82)+rig.Mode("nat")+deny)
	served := func(want bool) {
		t.Helper()
		for _, at := range []string{"192.168.42.11:81", "192.168.42.12:81", "192.168.42.42:82"} {
			p.Until(fmt.Sprintf("%s serves the client: %v", at, want), func() (bool, string) {
				var out []byte
				err := p.Client.Do(func() (err error) {
					out, err = exec.Command("curl", "-q", "-fsS", "-m", "30", "--noproxy", "*", at).CombinedOutput()
					return err
				})
				return (err == nil) == want, fmt.Sprint(string(out), err)
			})
		}
	}
	p.Put(list, others.String())
	p.Run("lb1", "is in effect on lb1, lb2", "apply")
	served(true)
	p.Put(list, others.String()+"192.168.42.300")
	p.Refused("lb1", "blocked.txt: line 200000", "apply")
	p.Put(list, others.String()+"192.168.42.96/28")
	p.Run("lb1", "deny_files: networks 199999 → 200000", "apply")
	served(false)
}
