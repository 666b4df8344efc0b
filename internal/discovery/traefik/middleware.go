package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/password"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// middleware is what one of Traefik's middlewares does. Most fields are empty.
type middleware struct {
	problem string // why it cannot be honoured
	chain   []string

	auth       *settings.Auth
	userHeader string // tells the app who has given the password
	allow      []netip.Prefix
	signIn     *signIn
	rate       *route.Rate
	maxBody    int64
	redirect   *route.URLRedirect
	toHTTPS    bool // redirect leads from HTTP to HTTPS

	strip          []string // the first one that fits is taken off the path
	add            string   // is put before the path
	regex, rewrite string   // replace the path

	request, response [][2]string // headers; an empty value removes one
	sts               string      // Strict-Transport-Security, for responses over TLS
	cors              *cors
}

// signIn is a service for forward authentication.
type signIn struct {
	host, port, path string
	authority        string // host and port as the address has them
	headers          []string
}

func (m *middleware) protects() bool {
	return m.problem != "" || m.auth != nil || m.allow != nil || m.signIn != nil
}

// kinds has the readers of all middlewares that are honoured. A reader gets the options without the kind in front.
var kinds = map[string]func(*Definition, *options, *middleware) error{
	"basicauth": readBasicAuth, "ipallowlist": readAllowList, "ipwhitelist": readAllowList, "forwardauth": readForwardAuth,
	"ratelimit": readRateLimit, "buffering": readBuffering, "headers": readHeaders,
	"redirectscheme": readRedirectScheme, "redirectregex": readRedirectRegex,
	"stripprefix": readStripPrefix, "stripprefixregex": readStripPrefixRegex, "addprefix": readAddPrefix,
	"replacepath": readReplacePath, "replacepathregex": readReplacePathRegex,
	"chain": func(_ *Definition, o *options, m *middleware) error { m.chain = o.list("middlewares"); return nil },
}

// harmless has the middlewares that protect nothing and are left out, each with what stands for it.
var harmless = map[string]string{
	"compress":       "[frontend.compression] compresses the responses of all routers",
	"retry":          "a request that no backend has received is always tried on another one",
	"circuitbreaker": "health checks take failing backends out",
	"errors":         "the app's own error pages are passed on",
	"contenttype":    "Tandem never guesses a Content-Type",
}

func (d *Definition) middleware(name string, all *options) *middleware {
	m, o, kind := new(middleware), newOptions(), ""
	for key, value := range sorted(all.values) {
		first, rest, _ := strings.Cut(key, ".")
		if kind = cmp.Or(kind, first); first != kind {
			return &middleware{problem: fmt.Sprintf("it is both %s and %s", kind, first)}
		}
		o.values[rest], o.labels[rest], o.unread[rest] = value, all.labels[key], true
	}
	if why, ok := harmless[kind]; ok {
		d.ignore(o, why)
		return m
	}
	if kinds[kind] == nil {
		return &middleware{problem: "Tandem has no middleware " + kind}
	}
	err := kinds[kind](d, o, m)
	if unread := o.below(); len(unread) > 0 {
		err = fmt.Errorf("the label %s cannot be honoured", o.labels[unread[0]])
	}
	if err != nil {
		return &middleware{problem: err.Error()}
	}
	if m.auth != nil {
		m.auth.Name = name + provider
	}
	return m
}

func readBasicAuth(_ *Definition, o *options, m *middleware) error {
	m.auth = &settings.Auth{Realm: cmp.Or(o.take("realm"), "traefik")}
	header, remove := o.take("headerfield"), o.flag("removeheader")
	for i, line := range o.list("users") {
		name, hash, _ := strings.Cut(line, ":")
		if password.Problem(hash) != "" || name == "" {
			return fmt.Errorf("user %d has no hash that Tandem knows; make one with htpasswd -nB, and write each $ as $$ in a compose file", i+1)
		}
		if damage := password.Damage(hash); damage != "" {
			return fmt.Errorf("no password fits the hash of user %d: %s; copy it again, and write each $ as $$ in a compose file", i+1, damage)
		}
		m.auth.Users = slices.DeleteFunc(m.auth.Users, func(u settings.User) bool { return u.Name == name })
		m.auth.Users = append(m.auth.Users, settings.User{Name: name, Hash: hash})
	}
	switch {
	case len(m.auth.Users) == 0:
		return errors.New("it has no users")
	case len(m.auth.Realm) > 200 || strings.ContainsFunc(m.auth.Realm, func(r rune) bool { return r < ' ' || r == 0x7f }):
		return errors.New("its realm cannot be sent in a header")
	case header != "" && len(m.auth.Users) > 1:
		return errors.New("headerField works only with a single user")
	case header != "":
		m.request, m.userHeader = append(m.request, [2]string{header, m.auth.Users[0].Name}), header
	}
	if remove {
		m.request = append(m.request, [2]string{"Authorization", ""})
	}
	return nil
}

func readAllowList(d *Definition, o *options, m *middleware) (err error) {
	d.ignore(o, "other clients get a 403", "rejectstatuscode")
	if o.values["ipstrategy.depth"] == "0" {
		o.take("ipstrategy.depth")
	}
	if m.allow, err = networks(o.list("sourcerange")); err == nil && len(m.allow) == 0 {
		err = errors.New("it has no sourceRange")
	}
	return err
}

func readForwardAuth(d *Definition, o *options, m *middleware) error {
	m.signIn = &signIn{headers: o.list("authresponseheaders")}
	d.ignore(o, "the service gets X-Forwarded headers that the client cannot set", "trustforwardheader")
	d.ignore(o, "the service gets all headers of the client", "authrequestheaders")
	d.ignore(o, "all cookies and the Location of the service reach the client", "addauthcookiestoresponse", "preservelocationheader")
	d.ignore(o, "the settings of the service's pool count", "tls.insecureskipverify", "maxresponsebodysize")
	u, err := url.Parse(o.take("address"))
	if err != nil || u.Hostname() == "" || u.User != nil || u.Scheme != "http" && u.Scheme != "https" {
		return errors.New("its address is not a URL with http or https, and without a password")
	}
	m.signIn.host, m.signIn.authority, m.signIn.path = strings.ToLower(u.Hostname()), u.Host, u.RequestURI()
	m.signIn.port = cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	return nil
}

func readRateLimit(_ *Definition, o *options, m *middleware) error {
	rate := route.Rate{Count: int(min(o.number("average", 0), route.MaxRate)), Burst: int(max(1, min(o.number("burst", 1), route.MaxRate)))}
	period := cmp.Or(o.take("period"), "1s")
	if _, err := strconv.Atoi(period); err == nil {
		period += "s"
	}
	if rate.Count == 0 {
		return nil
	}
	rate.Per, _ = time.ParseDuration(period)
	if problem := rate.Problem(); problem != "" {
		return errors.New(problem)
	}
	m.rate = &rate
	return nil
}

func readBuffering(d *Definition, o *options, m *middleware) error {
	m.maxBody = max(0, o.number("maxrequestbodybytes", 0))
	d.ignore(o, "bodies are streamed", "memrequestbodybytes", "memresponsebodybytes", "maxresponsebodybytes", "retryexpression")
	return nil
}

func readRedirectScheme(_ *Definition, o *options, m *middleware) error {
	scheme, port, permanent := strings.ToLower(o.take("scheme")), o.number("port", 0), o.flag("permanent")
	if scheme != "http" && scheme != "https" || port < 0 || port > 65535 {
		return errors.New("it needs the scheme http or https, and a port up to 65535")
	}
	m.redirect, m.toHTTPS = schemeRedirect(scheme, port, permanent), scheme == "https"
	return nil
}

func schemeRedirect(scheme string, port int64, permanent bool) *route.URLRedirect {
	from, usual, to := "http", int64(443), scheme+"://${1}"
	if scheme == "http" {
		from, usual = "https", 80
	}
	if port != 0 && port != usual {
		to += ":" + strconv.FormatInt(port, 10)
	}
	return &route.URLRedirect{Pattern: "^" + from + `://(\[[^\]]*\]|[^/:?]*)(?::\d*)?`, Replacement: to, Permanent: permanent}
}

func readRedirectRegex(_ *Definition, o *options, m *middleware) error {
	m.redirect = &route.URLRedirect{Pattern: o.take("regex"), Replacement: o.take("replacement"), Permanent: o.flag("permanent")}
	return nil
}

func readStripPrefix(_ *Definition, o *options, m *middleware) error {
	o.flag("forceslash") // a path is never empty
	if m.strip = o.list("prefixes"); len(m.strip) == 0 || len(m.strip) > 16 {
		return errors.New("it needs 1 to 16 prefixes")
	}
	return nil
}

func readStripPrefixRegex(d *Definition, o *options, m *middleware) error {
	all := o.list("regex")
	if len(all) == 0 {
		return errors.New("it has no regex")
	}
	d.ignored = append(d.ignored, fmt.Sprintf("the label %s takes the prefix off, but sets no X-Forwarded-Prefix", o.labels["regex"]))
	m.regex, m.rewrite = "^(?:"+strings.Join(all, "|")+")/?(?P<rest>.*)", "/${rest}"
	return nil
}

func readAddPrefix(_ *Definition, o *options, m *middleware) error {
	if m.add = o.take("prefix"); m.add == "" {
		return errors.New("it has no prefix")
	}
	m.add = rooted(m.add)
	return nil
}

func readReplacePath(d *Definition, o *options, m *middleware) error {
	d.ignored = append(d.ignored, fmt.Sprintf("the label %s replaces the path, but sets no X-Replaced-Path", o.labels["path"]))
	m.regex, m.rewrite = "^", rooted(strings.ReplaceAll(o.take("path"), "$", "$$"))
	return nil
}

// readReplacePathRegex keeps what comes before and after the match, as Traefik does.
func readReplacePathRegex(d *Definition, o *options, m *middleware) error {
	expr, replacement := o.take("regex"), o.take("replacement")
	if _, err := regexp.Compile(expr); err != nil || expr == "" {
		return errors.New("its regex is not a regular expression")
	}
	if !strings.HasPrefix(expr, "^") && !strings.HasPrefix(expr, "/") && !strings.HasPrefix(expr, "(.*") {
		return errors.New("its regex must begin with ^ or a slash")
	}
	d.ignored = append(d.ignored, fmt.Sprintf("the label %s replaces its first match, and sets no X-Replaced-Path", o.labels["regex"]))
	shifted := groupNumber.ReplaceAllStringFunc(replacement, func(ref string) string {
		n, err := strconv.Atoi(strings.Trim(ref, "${}"))
		if err != nil {
			return ref
		}
		return fmt.Sprintf("${%d}", n+2)
	})
	m.regex, m.rewrite = "^(.*?)("+expr+")(?P<rest>.*)", "/${1}"+shifted+"${rest}" // two slashes at the beginning become one
	return nil
}

// groupNumber finds the references to groups in a replacement.
var groupNumber = regexp.MustCompile(`\$\$|\$\w+|\$\{\w+\}`)

func rooted(path string) string { return "/" + strings.TrimPrefix(path, "/") }
