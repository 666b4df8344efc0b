package lbcore

import (
	"bytes"
	"net/netip"
	"time"
)

// HasPendingLoads reports whether a request waits for the head of its response.
func HasPendingLoads(p *Proxy) bool {
	return anyLoop(p, func(w *worker) bool { return w.pendingLoads.first != nil })
}

// Account counts n requests for Proxy.Top and for the first rule of the frontend "http", and does nothing else for
// them. Each "####" in the head takes that many different values in turn, and so does the address of a client that is
// no proxy.
func Account(p *Proxy, head string, keys, status, n int) {
	w, v, buf := p.engine.workers[0], p.frontends["http"].view.Load(), []byte(head)
	var marks [][]byte
	for i := bytes.IndexByte(buf, '#'); i >= 0; i = bytes.IndexByte(buf, '#') {
		marks = append(marks, buf[i:i+copy(buf[i:], "0000")])
	}
	x := &exchange{w: w, c: &client{peer: netip.MustParseAddr("127.0.0.1").As16()}}
	x.view, x.rule = v, v.rules.actions[0].matchedRule
	if _, err := x.req.Parse(buf, &v.limits); err != nil {
		panic(err)
	}
	w.call(func() {
		const hex = "0123456789abcdef"
		for i, key := 0, 0; i < n; i++ {
			if key++; key == keys {
				key = 0
			}
			for _, m := range marks {
				m[0], m[1], m[2], m[3] = hex[key>>12], hex[key>>8&15], hex[key>>4&15], hex[key&15]
			}
			if len(v.cfg.Trusted) == 0 {
				x.c.peer[14], x.c.peer[15] = byte(key>>8), byte(key)
			}
			took := time.Duration(i*7919&1023+1) * time.Microsecond
			x.load, x.rec.status = loadState{earlier: took}, status
			x.beginLoad()
			x.countResponseLoad(status)
			x.countRuleLatency(took)
			if x.countEndedLoad(status >= 500); status >= 500 {
				x.countRuleError()
			}
			x.countRuleBytes()
		}
	})
}
