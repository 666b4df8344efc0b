package main

import (
	"bytes"
	"testing"
)

func TestARowOfTransfersMarksWhatIsClearlyBehindHAProxy(t *testing.T) {
	ours := []transferFigures{{0, 1, 2, 15, 5}, {1, 9, 2, 17, 5}, {0, 1.5, 2, 16, 5}}
	haproxy := []transferFigures{{0, 1, 3, 3, 1}}
	got := transferLine(transferRow{transferPaths[0], liveKind}, [][]transferFigures{ours, haproxy})
	if want := "| `slow-line/live` | **1** / 0 | 1.5 / 1 | **2** / 3 | **16** / 3 | 5 / 1 | – |"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestATransferThatLacksAByteIsNotWhole(t *testing.T) {
	trial := &transferTrial{kind: shortKind}
	var body bytes.Buffer
	trial.send(&body)
	for size, want := range map[int]bool{shortKind.size: true, shortKind.size - 1: false} {
		if got := trial.receive(t.Context(), bytes.NewReader(body.Bytes()[:size])); (got == nil) != want {
			t.Errorf("%d bytes: got %v, want %v", size, got, want)
		}
	}
}
