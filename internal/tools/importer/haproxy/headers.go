package haproxy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// edit is one line that changes headers of requests or responses.
type edit struct {
	response    bool
	how         string // set, add or del
	name, value string
	from        report.Position
}

// headers are the edits for one bind of a frontend.
type headers struct {
	frontend *draft.Block
	edits    []edit
	paths    []pathEdit
	read     reader
	inRules  bool   // each rule contains them; otherwise they are in the frontend's response_headers
	always   []edit // these are in response_headers
}

// headerLine splits "http-response set-header NAME VALUE if …" into its parts.
func headerLine(d directive) (e edit, cond []string, ok bool) {
	w := d.words
	if len(w) < 3 || w[0] != "http-request" && w[0] != "http-response" {
		return e, nil, false
	}
	e = edit{response: w[0] == "http-response", name: w[2], from: d.Position}
	e.how, ok = strings.CutSuffix(w[1], "-header")
	if everyHost := strings.Trim(w[min(3, len(w)-1)], "^$"); strings.HasPrefix(w[1], "replace-") && len(w) > 4 && strings.EqualFold(w[2], "host") && (everyHost == ".*" || everyHost == "(.*)") {
		w = slices.Delete(slices.Clone(w), 3, 4) // each request has only one Host
		e.how, ok = "set", !strings.Contains(w[3], "\\")
	}
	rest := w[3:]
	switch e.how {
	case "set", "add":
		if len(rest) == 0 {
			return e, nil, false
		}
		e.value, rest = rest[0], rest[1:]
	case "del":
		if len(rest) > 1 && rest[0] == "-m" && rest[1] == "str" {
			rest = rest[2:]
		}
	default:
		return e, nil, false
	}
	if len(rest) > 0 && rest[0] != "if" && rest[0] != "unless" {
		return e, nil, false // -m and other options
	}
	return e, rest, ok
}

// edits parses the lines of a section that change headers, and reports them. Some of them become keys of the frontend.
func (b *builder) edits(f *draft.Block, p *proxy, read reader) (all []edit) {
	shared := p != read.front && b.soleBackend(read.front) != p // the frontend has other pools
	allow := 0                                                  // the line of an allow, which ends all of http-request
	plan := b.headerPlan(f, read)
	for _, d := range p.body {
		if does, _, _ := parseAction(d.words); does.allow {
			allow = d.Line
		}
		if i := slices.Index(d.words, "header"); i > 1 && i+1 < len(d.words) && d.words[0] == "option" && d.words[1] == "forwardfor" {
			all = append(all, b.setForwardedHeader(f, clientKey, edit{name: d.words[i+1], from: d.Position}, shared)...)
			const replaced = "; a header of that name from the client is replaced, where HAProxy adds a second one"
			b.recordWorst(d.Position, report.Changed, strings.TrimSuffix(b.ruled[d.Position].note, replaced)+replaced)
		}
		e, cond, ok := headerLine(d)
		switch {
		case plan.taken[d.Position]:
			continue
		case !ok && plan.why[d.Position] != nil:
			b.recordWorst(d.Position, report.Left, plan.why[d.Position].Error())
		case !ok && len(d.words) > 1 && d.words[1] == "replace-value":
			b.recordWorst(d.Position, report.Left, "a filter edits whole lines of a header, and not each value between commas: see edit_request_headers")
		}
		if !ok {
			continue
		}
		holds, known := read.always(cond)
		e.value = read.constants(e.value)
		forwarded, is := alwaysSent(e, read)
		switch {
		case read.precedesForwardFor(e) && e.how == "del" && !read.keepsForwarded(e):
			b.recordWorst(d.Position, report.Taken, "it is always removed, unless the client is in trusted; option forwardfor adds the client's address afterwards")
		case !known:
			b.recordWorst(d.Position, report.Left, fmt.Sprint("it cannot become a filter: ", plan.why[d.Position]))
		case !holds:
			b.recordWorst(d.Position, report.Taken, "no request to that address matches its condition")
		case is && !read.keepsForwarded(e):
			b.recordWorst(d.Position, report.Taken, forwarded)
		case e.describesClient():
			b.recordWorst(d.Position, report.Left, fmt.Sprint("it cannot become a filter: ", plan.why[d.Position]))
		case !e.response && sourceFetches[e.value]:
			all = append(all, b.setForwardedHeader(f, clientKey, e, shared)...)
		case !e.response && hostFetches().MatchString(e.value) && !read.setsHost(d.Position):
			all = append(all, b.setForwardedHeader(f, hostKey, e, shared)...)
		case !e.response && idFetches[e.value] && read.front.namesNoID():
			all = append(all, b.setForwardedHeader(f, "request_id_header", e, shared)...)
			b.recordWorst(d.Position, report.Changed, "frontend.request_id_header: the id is 32 random hexadecimal digits")
		default:
			text, plain := plainFormat(e.value, read.front.from.name)
			if !plain {
				why := fmt.Sprint("its value cannot be computed: ", plan.why[d.Position])
				if changes := strings.Contains(strings.ToLower(e.value), "("+strings.ToLower(e.name)); e.response || e.how == "add" || changes {
					b.recordWorst(d.Position, report.Left, why) // HAProxy keeps the client's own value, or a part of it
				} else {
					all = append(all, b.remove(e, why)...)
				}
				continue
			}
			e.value = text
			all = append(all, e)
			switch {
			case e.response:
				b.recordWorst(d.Position, report.Taken, "response headers")
			case allow > 0:
				b.recordWorst(d.Position, report.Changed, fmt.Sprintf("request headers, also of the requests that line %d allows", allow))
				b.noteSkipped(e)
			default:
				b.recordWorst(d.Position, report.Taken, "request headers")
			}
		}
	}
	return all
}

// noteSkipped is for an edit that HAProxy skips for the requests that an earlier line allows.
func (b *builder) noteSkipped(e edit) {
	if (e.how == "set" || e.how == "add") && !e.describesClient() && isPlain(e.value) {
		b.LosePart(e.from, "make sure that "+e.name+" grants them nothing")
	}
}

// setForwardedHeader makes a frontend tell its backends the client's address, or the host, in the header of an edit. There is one
// header for each.
func (b *builder) setForwardedHeader(f *draft.Block, key string, e edit, shared bool) []edit {
	switch is := f.Value(key); {
	case strings.EqualFold(is, draft.Quote(e.name)):
		b.recordWorst(e.from, report.Taken, "frontend."+key)
	case is != "":
		return b.remove(e, "a frontend has one "+key+", which is "+is)
	default:
		f.Set(key, draft.Quote(e.name), e.from)
		b.recordWorst(e.from, phrase.Either(shared, report.Changed, report.Taken), "frontend."+key+phrase.Either(shared, ", for all pools of that frontend", ""))
	}
	return nil
}

// dropDuplicateEdits removes what the rules of a frontend do to a header that the frontend tells its backends. They would get
// both values.
func (b *builder) dropDuplicateEdits(f *draft.Block) {
	for _, setting := range f.Lines {
		if setting.Key != clientKey && setting.Key != hostKey && setting.Key != "request_id_header" {
			continue
		}
		twice := func(x draft.ListItem) bool {
			name, value, sets := strings.Cut(strings.Trim(x.Value, `"`), ":")
			if !strings.EqualFold(name, strings.Trim(setting.Value, `"`)) {
				return false
			}
			if sets {
				b.recordWorst(x.From, report.Changed, fmt.Sprintf("frontend.%s sends this header, and not%s", setting.Key, value))
			} else if x.From.Line > setting.From.Line {
				b.recordWorst(x.From, report.Changed, fmt.Sprintf("frontend.%s sends this header", setting.Key))
			}
			return true
		}
		for _, rule := range b.Blocks[slices.Index(b.Blocks, f):] {
			for i := range rule.Lines {
				if l := &rule.Lines[i]; l.Key == "set_request_headers" || l.Key == "remove_request_headers" {
					l.Items = slices.DeleteFunc(l.Items, twice)
				}
			}
			rule.Lines = slices.DeleteFunc(rule.Lines, func(l draft.Line) bool { return l.Value == "" && len(l.Items) == 0 })
		}
	}
}

// remove reports that backends do not get a header. Clients' own headers of that name are removed, so that nobody can
// forge it.
func (b *builder) remove(e edit, why string) []edit {
	if len((&route.Rule{RemoveRequest: []string{e.name}}).Problems()) > 0 { // the proxy writes it itself
		b.recordWorst(e.from, report.Left, why)
		return nil
	}
	b.recordWorst(e.from, report.Left, why+"; a client's own "+e.name+" is removed")
	return []edit{{how: "del", name: e.name, from: e.from}}
}

// recordWorst records the result for a line that is read once for each address. It keeps the worst result.
func (b *builder) recordWorst(at report.Position, became report.Verdict, note string) {
	if was, seen := b.ruled[at]; seen && (was.became == report.Left || was.became == report.Changed && became == report.Taken) {
		return
	}
	b.ruled[at] = lineResult{became, note}
}

// always reports whether a condition is always true or always false for one bind, such as ssl_fc.
func (r reader) always(cond []string) (holds, known bool) {
	if len(cond) == 0 {
		return true, true
	}
	s, _, err := r.step(report.Position{}, ruleAction{}, cond)
	if err != nil {
		return false, false
	}
	if len(s.cond) == 0 {
		return false, true
	}
	all := slices.ContainsFunc(s.cond, func(c conjunction) bool { return len(c.except) == 0 && slices.ContainsFunc(c.is, match.all) })
	return all, all
}

// Keys of a frontend for headers that tell backends something.
const (
	clientKey = "client_address_header"
	hostKey   = "host_header"
)

// hostFetches matches the values that stand for the host that a client asks for.
var hostFetches = lazyregexp.New(`^%\[(?:req\.)?f?hdr\((?i:host)\)\]$`)

// setsHost reports whether an earlier line has set another host.
func (r reader) setsHost(at report.Position) bool {
	r.at = at
	_, is := r.rewritten(sample{fetch: "hdr", arg: "host"})
	return is
}

// describesClient reports whether the edit is for a header that Tandem writes about the client. Only a filter can
// change these.
func (e edit) describesClient() bool {
	return !e.response && (&route.Filter{RemoveRequest: []string{e.name}}).ChangesForwarded()
}

// keepsForwarded reports whether an edit removes a value that Tandem would pass on, since it comes from a trusted proxy.
func (r reader) keepsForwarded(e edit) bool {
	return r.front.client != nil && e.describesClient() && e.how != "add"
}

// precedesForwardFor reports whether option forwardfor adds the header of an edit, which it does after all such lines.
func (r reader) precedesForwardFor(e edit) bool {
	return !e.response && r.front.forwardsFor && strings.EqualFold(e.name, "x-forwarded-for")
}

// sourceFetches are the values that stand for the client's address.
var sourceFetches = map[string]bool{"%[src]": true, "%ci": true}

// idFetches are the values that stand for an ID of the request.
var idFetches = map[string]bool{"%[unique-id]": true, "%ID": true, "%[uuid]": true, "%[uuid()]": true}

// namesNoID reports whether the section lacks unique-id-header.
func (p *proxy) namesNoID() bool {
	id, _ := p.requestID()
	return id == ""
}

// alwaysSent recognises headers that Tandem adds to every request.
func alwaysSent(e edit, read reader) (note string, is bool) {
	scheme := phrase.Either(read.tls, "https", "http")
	switch name := strings.ToLower(e.name); {
	case !e.response && e.how == "del" && name == "proxy":
		return "it is always removed", true
	case e.response || e.how == "del":
	case name == "x-forwarded-for" && sourceFetches[e.value],
		name == "x-forwarded-port" && e.value == read.port,
		name == "x-forwarded-proto" && strings.EqualFold(e.value, scheme):
		return "it is always sent", true
	}
	return "", false
}

// backendName stands for the backend's name in a value. Each rule replaces it.
const backendName = "\x01"

// plainVariable matches the variables that do not depend on the request. Others begin in the same way, such as %fp.
var plainVariable = lazyregexp.New(`%(?:%|\[[bf]e_name\]|[bf]\b)`)

// plainFormat parses a log format (configuration.txt, 8.2.4) whose value does not depend on the request.
func plainFormat(s, frontend string) (string, bool) {
	text := plainVariable().ReplaceAllStringFunc(s, func(v string) string {
		return map[string]string{"%%": "\x00", "%[be_name]": backendName, "%b": backendName, "%[fe_name]": frontend, "%f": frontend}[v]
	})
	if strings.Contains(text, "%") {
		return s, false
	}
	return strings.ReplaceAll(text, "\x00", "%"), true
}

// keyed is a value for a list of a rule.
type keyed struct {
	key, value string
	from       report.Position
}

// of returns the header settings for rules with this pool. Requests pass the lines of the frontend first, and answers
// those of the backend.
func (h headers) of(b *builder, pool string) (out []keyed) {
	if !h.inRules {
		return nil
	}
	var behind []edit
	if p := b.pools[pool]; h.read.appliesToBackend(p) {
		read := h.read
		read.body = p.body
		behind = slices.DeleteFunc(b.edits(h.frontend, p, read), func(e edit) bool {
			return e.response && slices.ContainsFunc(h.always, func(o edit) bool { return strings.EqualFold(o.name, e.name) })
		})
	}
	out = append(netEdits(slices.Concat(h.edits, behind), false), netEdits(slices.Concat(behind, h.edits), true)...)
	if p := b.pools[pool]; p != nil {
		for i := range out {
			out[i].value = strings.ReplaceAll(out[i].value, backendName, p.from.name)
		}
	}
	return out
}

// netEdits computes the final effect of several edits, since the settings of a rule have no order.
func netEdits(edits []edit, response bool) (out []keyed) {
	what := phrase.Either(response, "response_headers", "request_headers")
	for i, e := range edits {
		same := func(o edit) bool { return o.response == response && strings.EqualFold(o.name, e.name) }
		if e.response != response || slices.IndexFunc(edits, same) != i {
			continue // the first edit of a name handles all edits of that name
		}
		var values []edit
		replaces := false
		for _, o := range edits[i:] {
			switch {
			case !same(o):
			case o.how == "add":
				values = append(values, o)
			default:
				replaces, values = true, nil
				if o.how == "set" {
					values = append(values, o)
				}
			}
		}
		if replaces && len(values) == 0 {
			out = append(out, keyed{"remove_" + what, e.name, e.from})
		}
		for n, v := range values {
			how := phrase.Either(replaces && n == 0, "set_", "add_")
			out = append(out, keyed{how + what, v.name + ": " + v.value, v.from})
		}
	}
	return out
}
