package display

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

func printPool(w io.Writer, p status.Pool, failed []status.FailedApp, now time.Time) error {
	about := p.Policy
	if p.Expected > 0 {
		about += fmt.Sprintf(", %d up, %d expected", p.Up(), p.Expected)
	}
	if p.Present != "" {
		about += ", present server " + strings.TrimPrefix(p.Present, status.StaticPrefix)
	}
	fmt.Fprintf(w, "\npool %s (%s)%s\n", color.To(w).Bold(p.Name), about, color.To(w).Yellow(exceptional(p)))
	t := newTable(w, "BACKEND", "ADDRESS", "STATE", "SINCE", "WEIGHT", "REQUESTS", "NOW", "ERRORS", "LAST CHECK")
	for _, b := range p.Backends {
		t.row(b.ID, b.Endpoint(), State(t.ink, b.State)+either(b.Backup, ", backup", ""), ago(now, b.Since), weight(b), fmt.Sprint(b.Requests),
			inFlight(b), counted(t.ink, b.Errors, fmt.Sprint(b.Errors)), b.Reason)
	}
	for _, a := range failed {
		if b := failedRow(a); a.Pool == p.Name {
			t.row(b.ID, either(b.Addr.IsValid(), b.Endpoint(), ""), State(t.ink, b.State), ago(now, b.Since), "", "", "", "", "")
		}
	}
	if err := t.flush(); err != nil {
		return err
	}
	for _, b := range p.Backends {
		if b.Override != nil {
			fmt.Fprintln(w, "  "+color.To(w).Yellow(describeOverride(b, now)))
		}
	}
	return nil
}

// failedRow returns an app that has failed as a row of its pool.
func failedRow(a status.FailedApp) status.Backend {
	return status.Backend{ID: a.App, Addr: a.Addr, State: "failed", Since: a.Since, Why: "Its agent vanished without leaving."}
}

// exceptional returns what is unusual about a pool.
func exceptional(p status.Pool) string {
	var what []string
	switch {
	case p.Panic:
		what = append(what, "too few are up, so all get requests")
	case p.OnBackup && p.Present != "":
		what = append(what, "it is a backup")
	case p.OnBackup:
		what = append(what, "only backups are up")
	}
	if p.Waiting > 0 {
		what = append(what, plural.Count(p.Waiting, "request")+" queued")
	}
	if n := p.Sticky; n != nil {
		what = append(what, fmt.Sprintf("sticky: %d kept, %d lost, %d new", n["kept"], n["lost"], n["new"]))
	}
	if len(what) == 0 {
		return ""
	}
	return ": " + strings.Join(what, "; ")
}

// inFlight returns the number of running requests of a backend, and its limit.
func inFlight(b status.Backend) string {
	if b.MaxConn > 0 {
		return fmt.Sprintf("%d of %d", b.Current, b.MaxConn)
	}
	return fmt.Sprint(b.Current)
}

// weight returns a backend's weight, and its present weight during a slow start.
func weight(b status.Backend) string {
	if b.Share > 0 && b.Share != b.Weight {
		return fmt.Sprintf("%d of %d", b.Share, b.Weight)
	}
	return fmt.Sprint(b.Weight)
}

// describeOverride says what operators have set for a backend, and who did it.
func describeOverride(b status.Backend, now time.Time) string {
	var what []string
	if b.Override.State != "" {
		what = append(what, b.Override.State)
	}
	if b.Override.Weight != 0 {
		what = append(what, fmt.Sprintf("weight %d", b.Override.Weight))
	}
	if b.Override.MaxConn != 0 {
		what = append(what, fmt.Sprintf("maxconn %d", b.Override.MaxConn))
	}
	if b.Override.Addr.IsValid() {
		what = append(what, fmt.Sprintf("at %v", b.Override.Addr))
	}
	return fmt.Sprintf("%s: %s by hand, set by %s on %s %s ago", b.ID, strings.Join(what, " and "), b.Override.Who, b.Override.Node, ago(now, b.Override.At))
}
