package haproxy

import (
	"maps"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// builder adds the sections of HAProxy's files to a draft.
type builder struct {
	*draft.Draft
	guarded   map[*proxy]bool                // sections whose rules refuse ambiguous paths
	maxFields draft.Line                     // tune.http.maxhdr, like bufsize
	bound     []netip.AddrPort               // see listens
	all       []*section                     // from all HAProxy files
	ruled     map[report.Position]lineResult // results for lines that are read once for each address
	proxies   []*proxy                       // all sections that carry traffic
	pools     map[string]*proxy              // by their pool names in the output
	names     map[string]string              // pool names, by their names in the files
	taken     map[string]bool                // pool names in use
	bases     map[string]string              // ca-base and crt-base

	late     amendments
	patterns *patternFiles

	bindOptions []string // options of each bind with ssl
	trusting    bool     // by default, servers' certificates are not verified

	defaultCiphers directive // ssl-default-server-ciphers
	serversUseTLS  bool      // some server or its check does

	users    map[string]bool // users of the statistics, with their passwords
	called   bool            // tools refer to servers by name
	userSets bool            // some statistics page needs a password

	lists  map[string]*userlist
	logins [][2]string // names and plain passwords in the files

	cookies  map[string]*proxy // the sections whose pools have these sticky cookies
	bufsize  draft.Line        // tune.bufsize, as a key of frontends; without a key if it is not set
	reached  map[string]bool   // backends that get requests from a frontend, by their names in the file
	anywhere bool              // a frontend takes the backend's name from the request
}

func newBuilder(d *draft.Draft) *builder {
	return &builder{
		Draft: d, ruled: map[report.Position]lineResult{}, pools: map[string]*proxy{}, names: map[string]string{}, taken: map[string]bool{},
		bases: map[string]string{}, users: map[string]bool{}, reached: map[string]bool{}, guarded: map[*proxy]bool{},
		lists: map[string]*userlist{}, cookies: map[string]*proxy{},
		patterns: &patternFiles{read: d.ReadFile, dir: d.Dir, networks: map[string]*networkFile{}},
	}
}

// Import is the import of HAProxy's files.
type Import struct{ b *builder }

// Read adds the files to a draft, after those of keepalived. There may be none.
func Read(d *draft.Draft, files []draft.Source) (Import, error) {
	b := newBuilder(d)
	if err := b.haproxy(files); err != nil {
		return Import{}, err
	}
	b.clientPorts()
	if err := b.checkTables(); err != nil && len(files) > 0 {
		return Import{}, err
	}
	b.keepStatusPrivate()
	return Import{b}, nil
}

// HasSections reports whether the files have any section.
func (h Import) HasSections() bool { return len(h.b.all) > 0 }

// Finish completes the verdicts, and adds the roles of the lines. Call it when the configuration is complete.
func (h Import) Finish(roles report.Roles) {
	b := h.b
	b.noteGeneral()
	maps.Copy(roles.Serving, b.servingLines())
	for _, sec := range b.all {
		addRoles(roles, sec, sec.kind == "backend" && !b.anywhere && !b.reached[sec.name])
	}
}
