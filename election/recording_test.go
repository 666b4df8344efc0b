package election

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var recording = flag.String("recording", "", "let TestRecording write this file, or compare with it if it exists")

// TestRecording shows that a change of the code has changed no decision. Run it before and after the change:
//
//	go test ./election -run TestRecording -schedules 3000 -recording /tmp/election.recording
//
// The file has one line for each schedule, with a digest of all events and actions and their times.
func TestRecording(t *testing.T) {
	testenv.OnRequest(t, *recording != "", "-recording FILE")
	defer func(was time.Time) { epochStart = was }(epochStart)
	epochStart = time.Unix(1e9, 0).UTC() // events contain times
	var got []string
	for seed := range uint64(*schedules) {
		got = append(got, fmt.Sprintf("-run 'TestSimulation$' -seed %d -v # %x", seed, digest(simulate, seed)))
		if seed%10 == 0 {
			got = append(got, fmt.Sprintf("-run TestSimulationWithVoters -seed %d -v # %x", seed/10, digest(simulateWithVoters, seed/10)))
		}
	}
	stored, err := os.ReadFile(*recording)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.WriteFile(*recording, []byte(strings.Join(got, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Logf("%d schedules are recorded; there was nothing to compare with", len(got))
		return
	}
	want := strings.Split(string(stored), "\n")
	if err != nil || len(want) != len(got) {
		t.Fatalf("%d schedules were recorded, and %d have run: %v", len(want), len(got), err)
	}
	for i := range got {
		if got[i] != want[i] {
			t.Errorf("this schedule differs: go test ./election %s", got[i])
		}
	}
}

func digest(simulate func(uint64, func(string, ...any)) error, seed uint64) []byte {
	sum := sha256.New()
	err := simulate(seed, func(format string, args ...any) { fmt.Fprintf(sum, format, args...) })
	fmt.Fprint(sum, err)
	return sum.Sum(nil)[:8]
}
