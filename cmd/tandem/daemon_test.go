package main

import (
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestASignalThatIsSentTwiceAtOnceIsOneCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signals := make(chan os.Signal, 8)
		out := withoutDoubles(signals)
		var got []os.Signal
		take := func() {
			for {
				select {
				case sig := <-out:
					got = append(got, sig)
				case <-time.After(time.Millisecond):
					return
				}
			}
		}
		for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGHUP, syscall.SIGTERM, syscall.SIGTERM, syscall.SIGINT} {
			signals <- sig
		}
		take()
		if want := []os.Signal{syscall.SIGHUP, syscall.SIGHUP, syscall.SIGTERM}; !slices.Equal(got, want) {
			t.Errorf("at once: %v, want %v", got, want)
		}
		time.Sleep(doubleSignalWindow)
		signals <- syscall.SIGTERM
		if take(); len(got) != 4 {
			t.Errorf("a second order is not passed on: %v", got)
		}
		close(signals)
	})
}
