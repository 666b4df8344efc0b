package main

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func trials(values ...float64) (out []ProxyTrial) {
	for _, v := range values {
		t := ProxyTrial{Value: v, Whole: v + 1, PerS: 1000}
		if v == 0 {
			t.Error = "it did not start"
		}
		out = append(out, t)
	}
	return out
}

// Ratios are made within a repetition. A ratio of medians would be 10/20 here.
func TestRatiosAreOfTheSameRepetition(t *testing.T) {
	r := &ProxyReport{CPUs: 2, Kernel: "6.1", Load: "0 0 0", Results: []ProxyResult{
		{Scenario: "close", Proxy: ourProxy, Unit: "µs/request", Trials: trials(10, 10, 40, 0)},
		{Scenario: "close", Proxy: "haproxy", Unit: "µs/request", Trials: trials(20, 10, 80, 20)},
	}}
	r.sum()
	x := r.Results[1]
	if x.Ratio == nil || *x.Ratio != (Range{0.5, 0.5, 1, 3}) || x.N != 4 || x.Value != (Range{10, 20, 80, 4}) || x.Whole.Max != 81 {
		t.Errorf("%+v, ratio %+v", x, x.Ratio)
	}
	if x := r.Results[0]; x.Ratio != nil || x.N != 3 || x.Broken != 1 || x.Value != (Range{10, 10, 40, 3}) {
		t.Errorf("%+v", x)
	}
	var table strings.Builder
	if err := r.writeTable(&table); err != nil {
		t.Fatal(err)
	}
	golden(t, "proxy.txt", table.String())
	golden(t, "proxy.md", r.markdown([]string{"haproxy", "nginx"}))
}

func TestPercentilesOfEachRepetitionAndOfAll(t *testing.T) {
	var x ProxyResult
	for _, waits := range [][]time.Duration{{3000, 1000, 2000}, {9000, 4000, 5000, 8000}} {
		x.add(scenario{quantile: 0.5, rate: 3}, ProxyTrial{Requests: 4, Waits: waits})
	}
	if x.Trials[0].Value != 2 || x.Trials[1].Value != 8 || x.Pooled != 4 || x.LeftOut != 1 || x.Trials[0].Waits != nil {
		t.Errorf("%+v", x)
	}
	// The fourth request of the second repetition is too little for a second of its own.
	if want := (Range{Min: 2, Median: 3.5, Max: 5, N: 2}); *x.PerSecond != want {
		t.Errorf("the seconds are %+v, want %+v", *x.PerSecond, want)
	}
}

func TestRangeOfAnEvenNumberAndOfNone(t *testing.T) {
	for _, tc := range []struct {
		set  []float64
		want Range
	}{{nil, Range{}}, {[]float64{4, 1, 3, 2}, Range{1, 2.5, 4, 4}}, {[]float64{7}, Range{7, 7, 7, 1}}} {
		if got := rangeOf(tc.set); !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%v: %+v", tc.set, got)
		}
	}
}

func TestProxyConfigurations(t *testing.T) {
	golden(t, "proxy-haproxy.cfg", haproxyProxyConf("/tmp/x", scenario{}))
	golden(t, "proxy-haproxy-1MiB.cfg", haproxyProxyConf("/tmp/x", scenario{mode: loadBig}))
	golden(t, "proxy-haproxy-tls.cfg", haproxyProxyConf("/tmp/x", scenario{tls: true}))
	golden(t, "proxy-nginx.conf", nginxProxyConf("/tmp/x", scenario{}))
	golden(t, "proxy-nginx-tls.conf", nginxProxyConf("/tmp/x", scenario{tls: true}))
	golden(t, "proxy-haproxy-h2.cfg", haproxyProxyConf("/tmp/x", scenario{tls: true, h2: 10}))
	golden(t, "proxy-nginx-h2.conf", nginxProxyConf("/tmp/x", scenario{tls: true, h2: 10}))
	golden(t, "proxy-tandem-tls.toml", tandemProxyConf("/tmp/x", scenario{tls: true}))
	golden(t, "proxy-haproxy-tcp.cfg", haproxyProxyConf("/tmp/x", scenario{tcp: true}))
	golden(t, "proxy-tandem-tcp.toml", tandemProxyConf("/tmp/x", scenario{tcp: true}))
	golden(t, "proxy-haproxy-site.cfg", haproxyProxyConf("/tmp/x", scenario{site: true}))
	golden(t, "proxy-nginx-site.conf", nginxProxyConf("/tmp/x", scenario{site: true}))
	golden(t, "proxy-tandem-site.toml", tandemProxyConf("/tmp/x", scenario{site: true}))
}
