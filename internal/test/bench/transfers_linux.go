package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func transfersMissing(options) error { return proxyMissing(options{peers: []string{"haproxy"}}) }

// runTransfers prints each row as soon as it has all its repetitions.
func runTransfers(ctx context.Context, o options, out, _ io.Writer) error {
	proxies := []proxyUnderTest{tandemUnderTest(ourProxy, tandemPath())}
	for binary := range strings.FieldsFuncSeq(o.before, func(r rune) bool { return r == ',' }) {
		proxies = append(proxies, tandemUnderTest(filepath.Base(binary), binary))
	}
	proxies = append(proxies, proxyUnderTest{"haproxy", haproxyArgs})
	var names []string
	for _, p := range proxies {
		names = append(names, p.name)
	}
	fmt.Fprintf(out, "%s; n = %d; bold is clearly behind HAProxy\n\n", strings.Join(names, " / "), o.n)
	fmt.Fprintf(out, "| row | %s |\n", strings.Join(figureNames[:], " | "))
	fmt.Fprintln(out, "|---|"+strings.Repeat("---|", len(figureNames)))
	for _, rows := range transferBatches(o) {
		runs := make([][][]transferFigures, len(rows))
		for i := range rows {
			runs[i] = make([][]transferFigures, len(proxies))
		}
		for range o.n {
			if err := runSideBySide(ctx, rows, proxies, runs); err != nil {
				return err
			}
		}
		for i, r := range rows {
			fmt.Fprintln(out, transferLine(r, runs[i]))
		}
	}
	return nil
}

// runSideBySide adds one repetition to runs, by row and proxy. No transfer begins before all proxies have started.
func runSideBySide(
	ctx context.Context, rows []transferRow, proxies []proxyUnderTest, runs [][][]transferFigures,
) error {
	trials, ctx := errgroup.WithContext(ctx)
	var starting sync.WaitGroup
	starting.Add(len(rows) * len(proxies))
	for i, r := range rows {
		for j, p := range proxies {
			trials.Go(func() error {
				started := sync.OnceFunc(starting.Done)
				defer started()
				got, err := measureTransfers(ctx, r, p, func() { started(); starting.Wait() })
				if err != nil {
					return fmt.Errorf("%v, %s: %w", r, p.name, err)
				}
				runs[i][j] = append(runs[i][j], got)
				return nil
			})
		}
	}
	return trials.Wait()
}

var transferClient = netip.MustParsePrefix("10.9.0.3/24")

// measureTransfers runs one row through one proxy, in a lab of its own. It calls ready when the proxy serves.
func measureTransfers(
	ctx context.Context, r transferRow, p proxyUnderTest, ready func(),
) (got transferFigures, err error) {
	dir, err := os.MkdirTemp(os.Getenv(workVar), "transfers-")
	if err != nil {
		return got, err
	}
	defer os.RemoveAll(dir)
	s := scenario{capped: true, tcp: r.kind.tcp}
	argv, err := p.args(dir, s)
	if err != nil {
		return got, err
	}
	group, err := testenv.NewMemoryCgroup(r.path.memory)
	if err != nil {
		return got, fmt.Errorf("%s: %w", needsCgroups, err)
	}
	defer func() { err = errors.Join(err, removeGroup(string(group))) }()
	l, err := lab.New(r.path.labConfig())
	if err != nil {
		return got, err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	client, errClient := hostBehind(l, r.path.line, "client", transferClient)
	app, errApp := hostBehind(l, r.path.poolLine, "app", farHost)
	proxy, err := l.Host("proxy", proxyHost)
	if err := errors.Join(errClient, errApp, err); err != nil {
		return got, err
	}
	listener, err := app.Listen("tcp", netip.MustParseAddrPort(s.backend()))
	if err != nil {
		return got, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*startMax)
	defer cancel()
	t := &transferTrial{transferRow: r, far: farTrial{scenario: s, host: client}}
	backend := t.newBackend(ctx)
	defer backend.Close()
	go backend.Serve(listener)
	output := new(site.Tail)
	command := lab.Command{Path: "/bin/sh", Args: group.ShellArgs(argv...), Stdout: output, Stderr: output}
	if _, err := proxy.Start(command); err != nil {
		return got, err
	}
	t.far.client.Transport = t.far.newTransport(ctx)
	if err := t.far.untilServed(ctx); err != nil {
		return got, fmt.Errorf("%w: %s", err, output)
	}
	ready()
	return t.measure(ctx, group)
}

func (p transferPath) labConfig() (c lab.Config) {
	if p.line != nil {
		c.Cabled = append(c.Cabled, "client")
	}
	if p.poolLine != nil {
		c.Cabled = append(c.Cabled, "app")
	}
	return c
}

func hostBehind(l *lab.Lab, line *lab.Quality, name string, addr netip.Prefix) (*lab.Host, error) {
	h, err := l.Host(name, addr)
	if err == nil && line != nil {
		err = h.Cable().Set(*line)
	}
	return h, err
}
