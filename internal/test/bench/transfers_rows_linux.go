package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

// A transferKind is what is sent.
type transferKind struct {
	name    string
	size    int  // bytes; 0: a camera's stream, which skips the pictures that it cannot send
	chunked bool // the size is not announced
	tcp     bool // the proxy only passes bytes on
	upload  bool
	made    bool // the app takes as long to make it as a camera would
	pauses  bool // the app pauses once, after its first megabyte
	reused  bool // its connections have carried a download before
}

const longBody = 1e9 // outlasts each run

var (
	shortKind   = transferKind{name: "short", size: 3e6}
	sizedKind   = transferKind{name: "sized", size: 6e6}
	longKind    = transferKind{name: "long", size: longBody}
	chunkedKind = transferKind{name: "chunked", size: 3e6, chunked: true}
	liveKind    = transferKind{name: "live", chunked: true}
	reusedKind  = transferKind{name: "live-reused", chunked: true, reused: true}
	tunnelKind  = transferKind{name: "tunnel", chunked: true, tcp: true}
	passedKind  = transferKind{name: "tunnel-sized", size: 6e6, tcp: true}
	madeKind    = transferKind{name: "tunnel-made", size: 4e6, tcp: true, made: true}
	pausedKind  = transferKind{name: "tunnel-paused", size: 5e6, tcp: true, pauses: true}
	uploadKind  = transferKind{name: "upload", size: longBody, upload: true}

	allKinds = []transferKind{
		shortKind, sizedKind, longKind, chunkedKind, liveKind, reusedKind,
		tunnelKind, passedKind, madeKind, pausedKind, uploadKind,
	}
	bulkKinds = []transferKind{shortKind, sizedKind, chunkedKind, uploadKind}
)

// A transferPath is the speed, the distance and the memory with which some kinds are sent.
type transferPath struct {
	name     string
	kinds    []transferKind
	line     *lab.Quality // to the clients; nil: they are near
	poolLine *lab.Quality // to the backend; nil: it is near
	readRate int          // bytes/s of each receiver; 0: as fast as it can
	conns    int
	memory   int64 // of the proxy's cgroup
	lasts    time.Duration
	together int // how many of its rows can share two processors and net.ipv4.tcp_mem
}

func lineOf(rate int) *lab.Quality { return &lab.Quality{Delay: 20 * time.Millisecond, Rate: rate} }

var transferPaths = []transferPath{
	slowPath(transferPath{name: "slow-line", line: lineOf(2e6)}),
	slowPath(transferPath{name: "slow-reader", readRate: 400e3}),
	slowPath(transferPath{name: "slow-far-pool", line: lineOf(2e6), poolLine: lineOf(20e6)}),
	fastPath(transferPath{name: "fast-line", line: lineOf(50e6)}),
	fastPath(transferPath{name: "fast-far-pool", poolLine: lineOf(50e6)}),
	crowdPath(transferPath{name: "crowd", line: lineOf(20e6), memory: 2 << 30}),
	crowdPath(transferPath{name: "crowd-capped", readRate: 100e3, memory: memoryCap}),
}

func slowPath(p transferPath) transferPath {
	p.kinds, p.conns, p.memory, p.lasts, p.together = allKinds, 1, 2<<30, 20*time.Second, len(allKinds)
	return p
}

func fastPath(p transferPath) transferPath {
	p.kinds, p.conns, p.memory, p.lasts, p.together = bulkKinds, 1, 2<<30, 2*time.Second, 1
	return p
}

func crowdPath(p transferPath) transferPath {
	p.kinds, p.conns, p.lasts, p.together = bulkKinds, 80, 8*time.Second, 2
	return p
}

type transferRow struct {
	path transferPath
	kind transferKind
}

func (r transferRow) String() string { return r.path.name + "/" + r.kind.name }

// transferBatches returns the rows that the options choose, in groups that run side by side.
func transferBatches(o options) (batches [][]transferRow) {
	for _, p := range transferPaths {
		var rows []transferRow
		for _, k := range p.kinds {
			if slices.Contains(o.scenarios, p.name) && o.has(k.name) {
				rows = append(rows, transferRow{p, k})
			}
		}
		batches = slices.AppendSeq(batches, slices.Chunk(rows, p.together))
	}
	return batches
}

func transferDefaults() options {
	o := options{n: 3}
	for _, p := range transferPaths {
		o.scenarios = append(o.scenarios, p.name)
	}
	for _, k := range allKinds {
		o.parts = append(o.parts, k.name)
	}
	return o
}

// A figure is one thing that a row measures. Where two conflict, the earlier one matters more.
type figure int

const (
	figureCut    figure = iota // transfers that have ended with an error
	figurePause                // the longest write of a sender, which its timeout must outlast
	figureRate                 // of all receivers together
	figureLag                  // the greatest age of a picture on arrival
	figureMemory               // the most that the proxy's sockets have held
	figureWorker               // the mean time until the backend has written a whole response, or the run has ended
	figureCount
)

type transferFigures [figureCount]float64

var figureNames = [figureCount]string{"cut", "pause, s", "Mbit/s", "lag, s", "sockets, MiB", "worker, s"}

func (f figure) appliesTo(r transferRow) bool {
	switch f {
	case figureLag:
		return r.kind.size == 0
	case figureWorker:
		return r.path.conns == 1 && r.kind.size > 0 && r.kind.size < longBody
	}
	return true
}

// clearlyBehind reports whether ours is worse by more than runs differ, and by enough for a user to notice.
func (f figure) clearlyBehind(ours, theirs float64) bool {
	switch f {
	case figureCut:
		return ours > theirs
	case figureRate:
		return ours < 0.85*theirs
	case figureMemory:
		return ours > 1.25*theirs+8
	}
	return ours > 1.25*theirs+1
}

// transferLine returns a row of the table. runs has the repetitions of each proxy, with Tandem first and HAProxy last.
func transferLine(r transferRow, runs [][]transferFigures) string {
	line := fmt.Sprintf("| `%v` |", r)
	for f := range figureCount {
		line += " " + f.cell(r, runs) + " |"
	}
	return line
}

func (f figure) cell(r transferRow, runs [][]transferFigures) string {
	if !f.appliesTo(r) {
		return "–"
	}
	var values []float64
	var texts []string
	for _, repetitions := range runs {
		var set []float64
		for _, got := range repetitions {
			set = append(set, got[f])
		}
		value := rangeOf(set).Median
		if f == figureCut {
			value = rangeOf(set).Max
		}
		values = append(values, value)
		texts = append(texts, strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0"))
	}
	if f.clearlyBehind(values[0], values[len(values)-1]) {
		texts[0] = "**" + texts[0] + "**"
	}
	return strings.Join(texts, " / ")
}
