package processes

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestATrackOfRootReadsItsKeyAndHasNoCapability(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	script := "test -r " + filepath.Join(p.Dirs["lb1"], "balancer.key") + " && grep -q '^CapEff:.0*$' /proc/self/status"
	track := fmt.Sprintf("[track.key]\ncommand = [\"/bin/sh\", \"-c\", %q]\ntimeout = \"30s\"\n", script)
	p.Put(p.File("lb1"), p.Conf+track+"user = \"no-such-user\"\n")
	p.Refused("lb1", "track key: ", "apply")
	p.Refused("lb1", "track key: ", "reload")
	p.Put(p.File("lb1"), p.Conf+track+"user = \"root\"\n")
	p.Run("lb1", "is in effect", "apply")
	p.Until("the track is up", func() (bool, string) {
		st, err := p.Status("lb2")
		return err == nil && len(st.Tracks) == 1 && st.Tracks[0].State == "up", fmt.Sprint(st.Tracks, err)
	})
}
