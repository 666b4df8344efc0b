package webapp

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestThePageFollowsAFailover(t *testing.T) {
	testenv.ForCI(t)
	path, err := exec.LookPath("chromium")
	if err != nil {
		testenv.Missing(t, "chromium: apt-get install chromium")
	}
	var active atomic.Value // empty: requests get no answer
	active.Store("lb1")
	routes := (&app{name: "s1"}).routes()
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := active.Load().(string)
		if name == "" {
			<-r.Context().Done()
			return
		}
		r.Header.Set("X-Balancer", name)
		routes.ServeHTTP(w, r)
	}))
	defer site.Close()
	ctx, cancel := chromedp.NewExecAllocator(t.Context(), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.StartTimeout(testenv.Patience), chromedp.WSURLReadTimeout(testenv.Patience))...)
	defer cancel()
	ctx, closeTab := chromedp.NewContext(ctx)
	defer closeTab()
	if err := chromedp.Do(ctx, chromedp.Navigate(site.URL)); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ active, shows string }{
		{"lb1", `^Balancer lb1.*app s1.*\nlb1\t`},
		{"", `unavailable.*\nfailed\t.*\nlb1\t`},
		{"<b>lb2", `^Balancer <b>lb2.*\n<b>lb2\t.*\nfailed\t`},
	} {
		active.Store(step.active)
		testenv.Until(t, "the page shows "+step.shows, func() (bool, string) {
			text, err := chromedp.Run(ctx, chromedp.Evaluate[string]("document.body.innerText"))
			return regexp.MustCompile("(?s)" + step.shows).MatchString(text), fmt.Sprint(text, err)
		})
	}
}
