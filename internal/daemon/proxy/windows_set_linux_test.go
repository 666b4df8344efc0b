package proxy

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestOnlyWindowsThatTheFileSetsAreFixed(t *testing.T) {
	for keys, want := range map[string][2]int{
		"":                                   {0, 0},
		"http2.stream_window_bytes = 262144": {lbcore.DefaultH2Stream, lbcore.DefaultH2Window},
		"http2.window_bytes = 8388608":       {0, lbcore.DefaultH2Window},
	} {
		cfg, err := config.Parse("tandem.toml", []byte("[pool.web]\n[[frontend]]\nlisten = ':80'\npool = 'web'\n"+keys), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := http2Config(cfg.Frontends[0].HTTP2); [2]int{got.StreamWindow, got.Window} != want {
			t.Errorf("%q gives %+v, want the windows %v", keys, got, want)
		}
	}
}
