package haproxyapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

func TestOnlyAnAdminOnThePageItselfChangesAServer(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	ann, bob := settings.User{Name: "ann", Hash: string(hash)}, settings.User{Name: "bob", Hash: string(hash)}
	for _, c := range []struct {
		users                []settings.User
		name, password, site string
		want                 string
		buttons              bool
	}{
		{[]settings.User{ann, bob}, "ann", "right", "same-origin", "/s;st=DONE", true},
		{[]settings.User{ann, bob}, "ann", "right", "", "/s;st=DONE", true}, // a script
		{[]settings.User{ann, bob}, "ann", "right", "cross-site", "/s;st=DENY", true},
		{[]settings.User{ann, bob}, "ann", "wrong", "", "401", false},
		{[]settings.User{ann, bob}, "bob", "right", "", "/s;st=DENY", false},
		{nil, "", "", "", "401", true},
		{nil, "ann", "wrong", "", "401", true},
		{nil, "ann", "right", "", "/s;st=DONE", true},
	} {
		var done []api.BackendCommand
		p := &Page{Secret: func() string { return "" }, API: &API{
			Status: func() status.Status {
				return status.Status{Pools: []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "a", State: "up"}}}}}
			},
			Users: func() []settings.User { return c.users }, Admins: func() []settings.User { return []settings.User{ann} },
			SetBackend: func(_ context.Context, o api.BackendCommand) (api.Done, error) {
				done = append(done, o)
				return api.Done{}, nil
			},
		}}
		ask := func(method string) *httptest.ResponseRecorder {
			r, w := httptest.NewRequest(method, "/s;st=NONE", strings.NewReader("b=%232&s=a&action=drain")), httptest.NewRecorder()
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			r.Header.Set("Sec-Fetch-Site", c.site)
			if c.name != "" {
				r.SetBasicAuth(c.name, c.password)
			}
			p.ServeHTTP(w, r)
			return w
		}
		w := ask("POST")
		got := w.Header().Get("Location")
		if w.Code == http.StatusUnauthorized {
			got = "401"
		}
		changed := len(done) == 1 && done[0].Backend == "web/a" && done[0].State == api.StickyDrain
		if got != c.want || changed != strings.HasSuffix(c.want, "DONE") || strings.Contains(ask("GET").Body.String(), "<button") != c.buttons {
			t.Errorf("%+v: %s, %+v", c, got, done)
		}
	}
}

func TestACheckHasHAProxysWordForItsLayer(t *testing.T) {
	type failure = status.CheckFailure
	for _, c := range []struct {
		check   string
		failure failure
		want    string
	}{
		{"tcp", failure{}, "L4OK"},
		{"tls", failure{}, "L6OK"},
		{"mysql", failure{}, "L7OK"},
		{"command", failure{}, "PROCOK"},
		{"command", failure{Stage: status.CheckResponse}, "PROCERR"},
		{"http", failure{Stage: status.CheckConnect, Cause: status.CauseTimeout}, "L4TOUT"},
		{"http", failure{Stage: status.CheckHandshake}, "L6RSP"},
		{"http", failure{Stage: status.CheckResponse, Cause: status.CauseTimeout}, "L7TOUT"},
		{"http", failure{Stage: status.CheckResponse, Status: 503}, "L7STS503"},
		{"http", failure{Stage: status.CheckResponse}, "L7RSP"},
	} {
		if word, code := checkStatus(status.Backend{State: "up", Failure: c.failure}, c.check); word+code != c.want {
			t.Errorf("%+v: %s %s", c, word, code)
		}
	}
}
