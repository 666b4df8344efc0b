package proxy

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestOnlyWindowsThatTheFileSetsAreFixed(t *testing.T) {
	const stream, all = lbcore.DefaultH2Stream, lbcore.DefaultH2Window
	for given, want := range map[settings.HTTP2][2]int{
		{StreamWindow: stream, Window: all}:                            {0, 0},
		{StreamWindow: stream, Window: all, StreamWindowSet: true}:     {stream, all},
		{StreamWindow: stream, Window: all, WindowSet: true}:           {0, all},
		{StreamWindow: 2 * stream, Window: all, StreamWindowSet: true}: {2 * stream, all},
	} {
		if got := http2Config(given); [2]int{got.StreamWindow, got.Window} != want {
			t.Errorf("%+v gives %+v, want the windows %v", given, got, want)
		}
	}
}
