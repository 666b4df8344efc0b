package rig

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// ScreenshotPage saves the first screen of a balancer's page once it shows a text, if -shots asks for pictures.
func (s *Site) ScreenshotPage(name, lb, selector, text string) {
	s.T.Helper()
	if *Shots != "" {
		b := s.NewBrowser(PageOf(lb))
		b.Until(s, selector, text)
		b.Screenshot(name, 1280, 1200, "light", false)
	}
}

var Shots = flag.String("shots", "", "directory for pictures of the status page; three minutes more")

// PageOf returns the URL of a balancer's status page for the client.
func PageOf(lb string) string {
	return fmt.Sprintf("http://192.168.42.%d:1936", Numbers[lb])
}

// Browser is a page in a browser, and the errors in it.
type Browser struct {
	Ctx context.Context
	t   testing.TB

	Mu       sync.Mutex // protects what follows
	Wrong    []string
	Requests []string
}

// NewBrowser opens url in Debian's chromium, on the client.
func (s *Site) NewBrowser(url string, flags ...chromedp.ExecAllocatorOption) *Browser {
	t := s.T
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		testenv.Missing(t, "chromium: apt-get install chromium")
	}
	// Chromium's own sandbox needs rights that a test may lack. The browser loads only our page.
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.StartTimeout(testenv.Patience), chromedp.Flag("disable-gpu", true),
		chromedp.UserDataDir(t.TempDir()), chromedp.ModifyCmdFunc(s.onTheClient))
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), append(options, flags...)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, 6*testenv.Patience+3*time.Minute)
	t.Cleanup(cancel)
	b := &Browser{Ctx: ctx, t: t}
	if err := chromedp.Listen(ctx, b.handleEvent); err != nil {
		t.Fatal(err)
	}
	Called(b, network.Enable, network.EnableParams{})
	Called(b, log.Enable, cdp.Empty{})
	b.run(chromedp.Navigate(url))
	return b
}

// onTheClient makes a command run in the client's network.
func (s *Site) onTheClient(cmd *exec.Cmd) {
	there, err := s.Client.Start(lab.Command{Path: "/bin/sleep", Args: []string{"600"}}) // ends with the lab
	if err != nil {
		s.T.Fatal(err)
	}
	enter, err := exec.LookPath("nsenter")
	if err != nil {
		testenv.Missing(s.T, "nsenter: apt-get install util-linux")
	}
	cmd.Args = append([]string{enter, fmt.Sprintf("--net=/proc/%d/ns/net", there.Pid()), cmd.Path}, cmd.Args[1:]...)
	cmd.Path = enter
}

// handleEvent notes an event that the browser reports.
func (b *Browser) handleEvent(ev any) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	switch ev := ev.(type) {
	case *runtime.EventExceptionThrown:
		b.Wrong = append(b.Wrong, ev.ExceptionDetails.Text)
		if o := ev.ExceptionDetails.Exception; o != nil {
			b.Wrong = append(b.Wrong, o.Description)
		}
	case *log.EventEntryAdded:
		if ev.Entry.Level == "error" {
			b.Wrong = append(b.Wrong, ev.Entry.Text+" "+ev.Entry.URL)
		}
	case *network.EventRequestWillBeSent:
		b.Requests = append(b.Requests, ev.Request.URL)
	}
}

func (b *Browser) run(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.Ctx, steps...); err != nil {
		b.t.Fatalf("browser: %v; it said: %q", err, b.ConsoleErrors())
	}
}

// Called sends the browser a command of its protocol, and returns the result.
func Called[P, R any](b *Browser, command cdp.Command[P, R], params P) R {
	b.t.Helper()
	r, err := chromedp.Call(b.Ctx, command, params)
	if err != nil {
		b.t.Fatalf("browser: %v; it said: %q", err, b.ConsoleErrors())
	}
	return r
}

func (b *Browser) ConsoleErrors() []string {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	return slices.Clone(b.Wrong)
}

// HasText runs a script in the page, and returns its result, a text.
func (b *Browser) HasText(script string) string {
	b.t.Helper()
	text, err := chromedp.Run(b.Ctx, chromedp.Evaluate[string](script))
	if err != nil {
		b.t.Fatalf("browser: %v; it said: %q", err, b.ConsoleErrors())
	}
	return text
}

// Reads returns the text of the elements that selector matches.
func (b *Browser) Reads(selector string) string {
	b.t.Helper()
	return b.HasText(fmt.Sprintf("[...document.querySelectorAll(%q)].map((e) => e.textContent).join('|')", selector))
}

func (b *Browser) Until(s *Site, selector, want string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("the page shows %q", want), func() (bool, string) {
		got := b.Reads(selector)
		return strings.Contains(got, want), got
	})
}

// Screenshot saves a screenshot for a screen of this size, or of the whole page if whole is set.
func (b *Browser) Screenshot(name string, width, height int64, scheme string, whole bool) {
	b.t.Helper()
	Called(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: height, DeviceScaleFactor: 1, Mobile: width < 600})
	Called(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"},
	}})
	if whole {
		_, tall := b.Size()
		Called(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: tall, DeviceScaleFactor: 1, Mobile: width < 600})
	}
	b.run(chromedp.Sleep(1500 * time.Millisecond)) // until the next event has been drawn at this size
	png := Called(b, page.CaptureScreenshot, page.CaptureScreenshotParams{}).Data
	if err := os.WriteFile(filepath.Join(*Shots, name+".png"), png, 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// Size returns the size of the whole page.
func (b *Browser) Size() (width, height int64) {
	b.t.Helper()
	text := b.HasText("`${document.documentElement.scrollWidth} ${document.documentElement.scrollHeight}`")
	if _, err := fmt.Sscan(text, &width, &height); err != nil {
		b.t.Fatal(err)
	}
	return width, height
}
