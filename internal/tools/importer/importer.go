package importer

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
	"github.com/tandem-lb/tandem/internal/tools/importer/keepalived"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Result is a configuration, with a report about its sources.
type Result struct {
	TOML   string        `json:"toml"`
	Report []report.Item `json:"report"` // in the order of the sources
}

// Import reads the sources. Each is a haproxy.cfg or a keepalived.conf, which its words show.
func Import(sources []draft.Source, o draft.Options) (Result, error) {
	d := draft.New(o)
	var ofHAProxy, ofKeepalived []draft.Source
	for _, s := range sources {
		var err error
		switch s.Data, err = draft.PlainText(s.Name, s.Data); {
		case err != nil:
			return Result{}, err
		case len(bytes.TrimSpace(s.Data)) == 0:
			return Result{}, fmt.Errorf("%s is empty", s.Name)
		case keepalived.IsConfig(s.Data):
			ofKeepalived = append(ofKeepalived, s)
		default:
			ofHAProxy = append(ofHAProxy, s)
		}
		d.Files = append(d.Files, s.Name)
	}
	var routers []keepalived.Import
	for _, s := range ofKeepalived {
		routers = append(routers, keepalived.Read(d, s, len(ofHAProxy) > 0))
	}
	proxy, err := haproxy.Read(d, ofHAProxy)
	if err != nil {
		return Result{}, err
	}
	d.NameKeys()
	text, err := d.Repair(proxy.HasSections())
	if err != nil {
		return Result{}, err
	}

	roles := report.NewRoles()
	proxy.Finish(roles)
	for _, r := range routers {
		r.Finish(roles)
	}
	items := d.Report(d.Files, roles)
	for _, r := range routers {
		r.MarkBypasses(items)
	}
	return Result{TOML: text, Report: report.Sanitize(items)}, nil
}

// Locked returns the result with a first key that keeps it from starting, if it has losses that are not accepted.
func (r Result) Locked(accepted func(report.Item) bool) Result {
	var losses strings.Builder
	for _, i := range r.Report {
		if i.NeedsAccept() && !accepted(i) {
			fmt.Fprintf(&losses, "  %s,\n", draft.Quote(fmt.Sprintf("%s:%d: %s", i.File, i.Line, i.Text)))
		}
	}
	if losses.Len() > 0 {
		r.TOML = fmt.Sprintf("%s%s = [\n%s]\n\n%s", lockComment, config.UnacceptedKey, &losses, r.TOML)
	}
	return r
}

const lockComment = `# This file does not do all that these lines did, and may let in clients that they kept out.
# Tandem does not start with it. Read the import's report, add what you need, and delete this key.
`

// HAProxyText returns the text of a source as the import reads it, if it is a file of HAProxy.
func HAProxyText(s draft.Source) (text []byte, is bool) {
	text, err := draft.PlainText(s.Name, s.Data)
	return text, err == nil && !keepalived.IsConfig(text)
}

// PlanTests creates the questions with which the old and the new configuration are compared, for the files of HAProxy among
// the sources.
func PlanTests(sources []draft.Source, o draft.Options) (haproxy.TestPlan, error) {
	var files []draft.Source
	for _, s := range sources {
		if text, is := HAProxyText(s); is {
			files = append(files, draft.Source{Name: s.Name, Data: text})
		}
	}
	return haproxy.PlanTests(files, o)
}
