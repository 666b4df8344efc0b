package e2e

import (
	"fmt"
	"path/filepath"
	"testing"
)

func TestATrackOfRootReadsItsKeyAndHasNoCapability(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	script := "test -r " + filepath.Join(p.dirs["lb1"], "balancer.key") + " && grep -q '^CapEff:.0*$' /proc/self/status"
	track := fmt.Sprintf("[track.key]\ncommand = [\"/bin/sh\", \"-c\", %q]\ntimeout = \"30s\"\n", script)
	p.put(p.file("lb1"), p.conf+track+"user = \"no-such-user\"\n")
	p.refused("lb1", "track key: ", "apply")
	p.refused("lb1", "track key: ", "reload")
	p.put(p.file("lb1"), p.conf+track+"user = \"root\"\n")
	p.run("lb1", "is in effect", "apply")
	p.until("the track is up", func() (bool, string) {
		st, err := p.status("lb2")
		return err == nil && len(st.Tracks) == 1 && st.Tracks[0].State == "up", fmt.Sprint(st.Tracks, err)
	})
}
