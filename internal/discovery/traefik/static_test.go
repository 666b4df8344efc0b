package traefik

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// behind returns the containers as an agent beside a Traefik with this command sends them.
func behind(t *testing.T, command string, all ...Container) []Container {
	t.Helper()
	static := ReadStatic("proxy", strings.Fields(command), nil, false, false)
	for i, c := range all {
		c.Static = static.For(c.Labels)
		data, err := c.Encode()
		if err == nil {
			all[i].Definition, err = Decode(data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

func TestProtectionInTraefiksCommandHolds(t *testing.T) {
	const gate = "traefik.enable=true\nm.gate.basicauth.users=" + ann
	for _, tc := range []struct{ command, labels, request, want, note string }{
		{"--entrypoints.websecure.http.middlewares=gate@docker", "r.a.entrypoints=websecure", "https://a.x/", "gate@docker", "add the middleware to label_middlewares of the frontend https"},
		{"--entryPoints.WebSecure.HTTP.middlewares gate", "r.a.tls=true", "https://a.x/", "gate@docker", ""},
		{"--entrypoints.in.address=:443 --entrypoints.in.http.middlewares=gate", "r.a.tls=true", "https://a.x/", "gate@docker", ""},
		{"--entrypoints.websecure.http.middlewares=gate", "r.a.entrypoints=web", "http://a.x/", "open", ""},
		{"--entrypoints.in.address=:8443 --entrypoints.in.http.middlewares=gate", "r.a.tls=true", "https://a.x/", "gate@docker", "label_middlewares of the frontend https"},
		{"--entrypoints.in.address=:8443 --entrypoints.in.http.tls.options=mtls@file", "", "http://a.x/", "404", "may ask for a client certificate"},
		{"--entrypoints.in.address=:8443 --entrypoints.in.http.middlewares=gate --entrypoints.out.address=:443", "r.a.tls=true", "https://a.x/", "open", ""},
		{"--entrypoints.websecure.http.middlewares=gate", "", "http://a.x/", "gate@docker", ""},
		{"--entrypoints.websecure.http.middlewares=gate --entrypoints.web.address=:8080", "", "http://a.x/", "open", ""},
		{"--entrypoints.websecure.http.middlewares=gone", "r.a.tls=true", "https://a.x/", "404", "middleware gone"},
		{"--entrypoints.websecure.http.tls.options=mtls@file", "r.a.entrypoints=websecure", "https://a.x/", "404", "may ask for a client certificate"},
		{"--providers.docker.exposedbydefault=false", "", "http://a.x/", "no rule", "exposed_by_default = false"},
		{"--providers.docker.exposedbydefault=false", "traefik.enable=true", "http://a.x/", "open", ""},
		{"--providers.docker.constraints=Label(`traefik.zone`,`public`)", "", "http://a.x/", "404", "the label traefik.zone=public"},
		{"--providers.docker.constraints=Label(`traefik.zone`,`public`)", "traefik.zone=public", "http://a.x/", "open", ""},
		{"--providers.docker.constraints=!Label(`a`,`b`)", "", "http://a.x/", "404", "cannot read"},
		{"--entrypoints.inside.asdefault", "", "http://a.x/", "no rule", "the entrypoint inside"},
		{"--entrypoints.web.http.redirections.entrypoint.to=websecure", "", "http://a.x/", "no rule", "redirect = \"https\""},
		{"--entrypoints.websecure.http.tls", "", "https://a.x/", "open", "name its entrypoints in a label"},
		{"--entrypoints.web.address=127.0.0.1:80", "", "http://a.x/", "404", "only at 127.0.0.1"},
		{"--entrypoints.in.address=localhost:81/tcp", "", "http://a.x/", "404", "allow of the frontend http"},
		{"--entrypoints.web.address=[::1]:80 --entrypoints.websecure.address=:443", "r.a.entrypoints=web", "http://a.x/", "404", "only at ::1"},
		{"--entrypoints.in.address=127.0.0.1:81 --entrypoints.out.address=0.0.0.0:82", "", "http://a.x/", "open", "plain HTTP"},
		{"--entrypoints.web.address=10.8.0.1:80", "", "http://a.x/", "open", "only at 10.8.0.1"},
		{"", "", "https://a.x/", "no rule", "only plain HTTP"},
		{"", "r.A.middlewares=gate", "http://a.x/", "gate@docker", ""}, // Traefik joins names without regard to case
	} {
		r := Translate(defaults, frontends(), behind(t, tc.command, container("proxy", gate), container("app", "r.a.rule=Host('a.x')\n"+tc.labels)))
		got := "no rule"
		scheme, _, _ := strings.Cut(tc.request, ":")
		for _, rule := range r.Frontends[scheme].Rules {
			if got = "open"; rule.Status != 0 {
				got = fmt.Sprint(rule.Status)
			} else if rule.Auth != "" {
				got = rule.Auth
			}
		}
		if got != tc.want || !strings.Contains(fmt.Sprint(r.Notes), tc.note) {
			t.Errorf("%s, %s: %s is %s with the notes %v; want %s and %q", tc.command, tc.labels, tc.request, got, r.Notes, tc.want, tc.note)
		}
	}
}

func TestAPreviewKnowsTheUsualEntrypointsOnAnyPort(t *testing.T) {
	const command = "--entrypoints.web.address=:8080 --entrypoints.websecure.address=:8443 --entrypoints.websecure.http.middlewares=gate"
	p := Try(behind(t, command, container("app", "r.a.rule=Host('a.x')\nr.a.tls=true\nr.b.rule=Host('b.x')\nm.gate.basicauth.users="+ann)))
	got := map[string][]string{}
	for _, s := range p.Served {
		got[s.Frontend] = s.Middlewares
	}
	if fmt.Sprint(got) != "map[http:[] https:[gate]]" {
		t.Errorf("the middlewares are %v", got)
	}
}

func TestAFrontendWithAllowServesAPrivateEntrypoint(t *testing.T) {
	with := frontends()
	with[0].Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	r := Translate(defaults, with, behind(t, "--entrypoints.web.address=127.0.0.1:80", container("app", "r.a.rule=Host('a.x')\nr.a.entrypoints=web")))
	if len(r.Served) != 1 || len(r.Notes) > 0 {
		t.Errorf("%+v, %v", r.Served, r.Notes)
	}
}

func TestAPreviewSuggestsOnlyTheHostsThatTraefikServes(t *testing.T) {
	for command, label := range map[string]string{
		"": "traefik.enable=false",
		"--providers.docker.exposedbydefault=false":                     "",
		"--providers.docker.constraints=Label(`traefik.enable`,`true`)": "",
	} {
		p := Try(behind(t, command, container("a", "r.a.rule=Host('a.x')\ntraefik.enable=true"), container("b", "r.b.rule=Host('b.x')\n"+label)))
		if fmt.Sprint(p.Hosts) != "[a.x]" {
			t.Errorf("%s%s: the hosts are %v", command, label, p.Hosts)
		}
	}
}

func TestAPreviewSaysThatHTTPSDependsOnTheFrontends(t *testing.T) {
	if p := Try([]Container{container("a", "r.a.rule=Host('a.x')")}); !strings.Contains(fmt.Sprint(p.Notes), "gets HTTPS only if no frontend without TLS") {
		t.Errorf("the notes are %v", p.Notes)
	}
}

func TestTheMiddlewaresOfAFrontendOutliveTraefiksContainer(t *testing.T) {
	with := frontends()
	with[1].Labels.Middlewares = []string{"gate"}
	for _, command := range []string{"", "--entrypoints.websecure.http.middlewares=gate@docker"} {
		r := Translate(defaults, with, behind(t, command, container("app", "r.a.rule=Host('a.x')\nr.a.tls=true\nm.gate.basicauth.users="+ann)))
		if rules := r.Frontends["https"].Rules; len(rules) != 1 || rules[0].Auth != "gate@docker" || len(r.Notes) > 0 {
			t.Errorf("%q: %+v, %v", command, rules, r.Notes)
		}
	}
}

func TestWhereTraefiksConfigurationStands(t *testing.T) {
	flag, env := []string{"traefik", "--entrypoints.web.asdefault=true"}, []string{"TRAEFIK_PROVIDERS_DOCKER_EXPOSEDBYDEFAULT=false"}
	if s := ReadStatic("c", nil, env, false, false); s == nil || !s.Hides {
		t.Errorf("the environment: %+v", s)
	}
	if s := ReadStatic("c", flag, env, false, false); s.Hides || len(s.Entrypoints) != 1 {
		t.Errorf("arguments beside the environment: %+v", s)
	}
	for _, s := range []*Static{ReadStatic("c", flag, nil, true, true), ReadStatic("c", nil, nil, true, false), ReadStatic("c", []string{"--configFile=/t.yml"}, nil, true, false)} {
		if s.Unknown == "" {
			t.Errorf("a file: %+v", s)
		}
	}
	if s := ReadStatic("c", []string{"--port", "80"}, nil, false, false); s != nil {
		t.Errorf("another program: %+v", s)
	}
}

func TestASignInServiceGetsTheHostOfItsAddress(t *testing.T) {
	r := Translate(defaults, frontends(), []Container{container("app", "r.a.rule=Host('a.x')\nr.a.middlewares=sso\nm.sso.forwardauth.address=http://sso.example:9091/verify")})
	if filters := r.Frontends["http"].Filters; len(filters) != 1 || filters[0].ForwardAuth.Host != "sso.example:9091" {
		t.Errorf("%+v", filters)
	}
}

func TestAFilterWithAnyOtherConditionStandsForNoMiddleware(t *testing.T) {
	for _, f := range []route.Filter{{Pools: []string{"p"}}, {Users: []string{"ann"}}, {ResponseStatus: []string{"200"}}, {Subjects: []string{"CN=a"}}} {
		with := frontends()
		f.Name = "office"
		with[1].Filters = []route.Filter{f}
		r := Translate(defaults, with, []Container{container("app", "r.a.rule=Host('a.x')\nr.a.tls=true\nr.a.middlewares=office@file")})
		if rules := r.Frontends["https"].Rules; len(rules) != 1 || rules[0].Status != 404 {
			t.Errorf("%+v: %+v", f, rules)
		}
	}
}
