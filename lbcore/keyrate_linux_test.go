package lbcore_test

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const day = 24 * time.Hour

func byKey(key string, count int, per time.Duration) route.Filter {
	return route.Filter{KeyRateBy: key, KeyRate: &route.Rate{Count: count, Per: per, Burst: count}}
}

// expectWait sends a request with these header lines, and expects a 429 with this Retry-After, or a 200 if it is "".
func (l *testbed) expectWait(t *testing.T, want string, lines ...string) {
	t.Helper()
	status, header := map[bool]int{true: 200, false: 429}[want == ""], ""
	for _, line := range lines {
		header += strings.TrimSpace(line) + "\r\n"
	}
	if h, _ := l.expectStatus(t, status, "www", "/", header); h.Get("Retry-After") != want {
		t.Errorf("%q: Retry-After is %q, want %q", lines, h.Get("Retry-After"), want)
	}
}

func TestAKeyCountsInEverySpelling(t *testing.T) {
	for key, c := range map[string]struct {
		first, other string
		same         []string
	}{
		"header:X-Key":         {"X-Key: a", "X-Key: b", []string{"x-key:  a ", "X_Key: a", "X-Key: c\r\nX-Key: a", "X-Key: a\r\nX-Key: c", "X-Key:\r\nX-Key: a"}},
		"header:Authorization": {"Authorization: Bearer a", "Authorization: Bearer b", []string{"Authorization: bEARER   a", "Authorization: Bearer a more", "Authorization: a"}},
		"cookie:id":            {"Cookie: id=a; id=a", "Cookie: xid=a; id=b", []string{"Cookie: x=1;id=a", `Cookie: id="a"`, "Cookie: id=%61", "Cookie: ID=a; id=c", "Cookie: id=c\r\nCookie: id = a"}},
	} {
		l := withFilters(t, byKey(key, 1, day))
		l.expectWait(t, "", c.first)
		for _, same := range c.same {
			l.expectWait(t, "86400", same)
		}
		l.expectWait(t, "", c.other)
		l.expectWait(t, "") // without a key, it counts by its source
		l.expectWait(t, "86400", "X-Key:", "Cookie: id=")
	}
	withFilters(t, byKey("cookie:id", 1, day)).expectStatus(t, 400, "www", "/", "Cookie: id=1; id=2; id=3; id=4; id=5\r\n")
}

func TestRetryAfterIsTrueForAllLimitsOfAKey(t *testing.T) {
	l := withFilters(t, byKey("header:X-Key", 2, day), byKey("header:X-Key", 1, time.Minute))
	l.expectWait(t, "", "X-Key: a")
	l.expectWait(t, "60", "X-Key: a") // which takes nothing from the day's allowance
	l.advance(time.Minute)
	l.expectWait(t, "", "X-Key: a")
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe})) // a reload keeps the counts
	l.expectWait(t, "43140", "X-Key: a")
	l.advance(43139 * time.Second)
	l.expectWait(t, "1", "X-Key: a")
	l.advance(time.Second)
	l.expectWait(t, "", "X-Key: a")
}

func TestOnlyAVerifiedUserUsesUpItsLimit(t *testing.T) {
	f := byKey("user", 1, time.Hour)
	f.Auth = "staff"
	l := withFilters(t, f)
	l.expectStatus(t, 401, "www", "/", basic("ann", "wrong"))
	l.expectWait(t, "", basic("ann", "secret"))
	l.expectWait(t, "3600", basic("ann", "secret"))
	l.expectWait(t, "", basic("bob", "secret"))
}

func TestTheKeyMayComeFromASignInService(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-User", r.Header.Get("Cookie"))
	})), func(_ *lbcore.Config, fe *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f := byKey("header:X-User", 1, time.Hour)
		f.ForwardAuth = &route.ForwardAuth{Pool: p.Name, Path: "/", Headers: []string{"X-User"}, Timeout: testenv.Patience}
		fe.Filters = []route.Filter{f}
	})
	l.expectWait(t, "", "Cookie: ann", "X-User: bob")
	l.expectWait(t, "3600", "Cookie: ann", "X-User: other")
	l.expectWait(t, "", "Cookie: bob", "X-User: ann")
}

func TestAKeyIsLimitedAlikeOverEachVersion(t *testing.T) {
	b := newCertificateBed(t, lbcore.ClientCertsRequired, byKey("cookie:id", 1, day))
	overEachVersion(t, func(t *testing.T, version int) {
		v, cookie := b.visitor(version, "www", b.authority.sign("ann"), nil), fmt.Sprint("a=b; id=", version)
		v.expect(t, "200 ", "www", "/", "Cookie", cookie)
		v.expect(t, "429", "www", "/", "Cookie", cookie)
	})
}

func TestTheCountsOfKeysReachAnotherProxyAsDigests(t *testing.T) {
	proxy := func(secret string) *testbed {
		return newTestbed(t, one(httpBackend(t, "b", hello("b"))), inLog(lbcore.LogJSON), func(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			fe.Filters, fe.KeySecret = []route.Filter{byKey("header:X-Key", 1, day)}, []byte(secret)
		})
	}
	first, second, stranger, bySource := proxy("s"), proxy("s"), proxy("other"), withFilters(t, route.Filter{Rate: &route.Rate{Count: 1, Per: time.Hour, Burst: 1}})
	lines := logged(t, second)
	first.expectWait(t, "", "X-Key: hush")
	first.expectWait(t, "")
	counts := first.CollectSpent(10)
	if len(counts) != 2 || bytes.Contains(append(counts[0].Source[:], counts[1].Source[:]...), []byte("hush")) {
		t.Fatalf("%v", counts)
	}
	for _, l := range []*testbed{second, stranger, bySource} {
		l.LowerBuckets(counts)
	}
	second.expectWait(t, "86400", "X-Key: hush")
	second.expectWait(t, "86400")
	stranger.expectWait(t, "", "X-Key: hush")
	bySource.expectWait(t, "")
	if line := lines(2)[0]; strings.Contains(line, "hush") || !strings.Contains(line, `"reason":"key_rate"`) {
		t.Errorf("the log has %s", line)
	}
}

func TestKeysWithoutRoomCountByTheirSource(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", hello("b"))), func(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		fe.Filters, fe.Sources.Remembered = []route.Filter{byKey("header:X-Key", 1, day)}, 1024
	})
	l.expectWait(t, "", "X-Key: real")
	c, passed := l.dial(), 0
	for i := range 3000 {
		c.send(fmt.Sprintf("GET / HTTP/1.1\r\nHost: www\r\nX-Key: %d\r\n\r\n", i))
		if resp, _ := c.response(t, "GET"); resp.StatusCode == 200 {
			passed++
		}
	}
	if passed < 900 || passed > 1024 {
		t.Errorf("%d made-up keys have passed", passed)
	}
	if n := len(l.CollectBuckets(2000)); n != passed+1 {
		t.Errorf("%d buckets for %d requests", n, passed+1)
	}
	l.expectWait(t, "86400", "X-Key: real")
}

func TestKeysAndUsersAllocateNothing(t *testing.T) {
	l := newTestbed(t, one(fixed(t, "s1", okResponse)), longChecks, func(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		fe.Auth = []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": secretHash}}}
		fe.Filters = []route.Filter{{Auth: "staff", FormatRequest: [][2]string{{"X-User", "%[user]"}}}}
		for _, key := range []string{"user", "cookie:id", "header:Authorization", "header:X-Absent"} {
			f := byKey(key, route.MaxRate, time.Second)
			f.Name, f.Users = key, []string{"ann"}
			fe.Filters = append(fe.Filters, f)
		}
	})
	request := "GET / HTTP/1.1\r\nHost: x\r\nCookie: a=b; id=%61\r\nX-User: root\r\n" + basic("ann", "secret") + "\r\n"
	if n := allocsOf(t, l, request, okResponse[len(okResponse)-5:]); n >= 500 {
		t.Errorf("%d allocations for 1000 requests", n)
	}
	if counts := l.CollectSpent(10); len(counts) != 4 {
		t.Errorf("the limits had nothing to do: %v", counts)
	}
}
