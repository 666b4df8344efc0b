package haproxyapi

import (
	"net/http"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/password"
)

// This file has the form of HAProxy's "stats admin": b names a pool, each s one of its servers, and action what to do.

// maxForm bounds a form, in bytes.
const maxForm = 16 << 10

// actions are HAProxy's actions that Tandem has.
var actions = map[string]api.BackendCommand{
	"ready": {State: "ready"}, "enable": {State: "ready"}, "start": {State: "ready"},
	"drain": {State: api.StickyDrain}, "stop": {State: api.StickyDrain},
	"maint": {State: "maint"}, "disable": {State: "maint"},
	"shutdown": {Close: true},
}

// results explains HAProxy's words for the outcome of a form.
var results = map[string]string{
	"DONE": "The change was made.",
	"PART": "Only some of the servers were changed.",
	"NONE": "Nothing was changed: no server was named.",
	"ERRP": "Nothing was changed: the pool, the server or the action is unknown, or the change was refused.",
	"EXCD": "Nothing was changed: the form is too long.",
	"DENY": "Nothing was changed: this needs the password of an admin.",
}

// lastResult explains the outcome that the page's address reports.
func lastResult(r *http.Request) string {
	_, word, _ := strings.Cut(r.URL.RequestURI(), ";st=")
	return results[word]
}

func (p *Page) admins() []settings.User {
	if p.API.Admins == nil {
		return nil
	}
	return p.API.Admins()
}

// isAdmin reports whether the request has the password of an admin.
func (p *Page) isAdmin(r *http.Request) bool {
	name, _, _ := r.BasicAuth()
	admins := p.admins()
	return slices.ContainsFunc(admins, func(u settings.User) bool { return u.Name == name }) && p.checkPassword(r, admins) == password.Right
}

// act carries a form out, and returns a key of results.
func (p *Page) act(w http.ResponseWriter, r *http.Request) string {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	_ = r.ParseForm() // it also fails for the semicolons in HAProxy's addresses
	if r.ContentLength > maxForm {
		return "EXCD"
	}
	command, known := actions[r.PostForm.Get("action")]
	pool, servers := r.PostForm.Get("b"), r.PostForm["s"]
	rows := Rows(p.API.Status())
	i := slices.IndexFunc(rows, func(o Row) bool { return o["svname"] == "BACKEND" && (pool == o["pxname"] || pool == "#"+o["iid"]) })
	if !known || i < 0 {
		return "ERRP"
	}
	name, _, _ := r.BasicAuth()
	ctx, done := api.WithCaller(r.Context(), name+" on the statistics page"), 0
	for _, s := range servers {
		if _, err := p.API.setBackend(ctx, rows[i]["pxname"]+"/"+s, command); err == nil {
			done++
		}
	}
	switch {
	case len(servers) == 0:
		return "NONE"
	case done == 0:
		return "ERRP"
	case done < len(servers):
		return "PART"
	}
	return "DONE"
}
