package web

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestThePageKeepsTheLastMoveInViewAndNamesBackends(t *testing.T) {
	testenv.ForCI(t)
	var c object
	if err := json.Unmarshal(badNight(), &c); err != nil {
		t.Fatal(err)
	}
	lb2 := c["nodes"].([]any)[1].(object)
	for i := range 70 {
		lb2["newest"] = append(lb2["newest"].([]any), object{
			"seq": 5 + i, "time": "2026-11-22T02:59:50Z", "node": "lb2", "kind": "backend", "group": "web",
			"subject": fmt.Sprintf("static 10.0.3.%d:3000", i), "name": fmt.Sprint("shop", i), "from": "up", "to": "down",
		})
	}
	lb2["status"].(object)["pools"].([]any)[1].(object)["backends"].([]any)[42].(object)["name"] = "shop43"
	night, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	s := pageServer()
	s.Cluster, s.History = func(Audience) []byte { return night }, func() []byte { return []byte("[]") }
	b := newBrowser(t, serve(t, s))
	b.until(rows, "shop43 ")
	b.until("document.querySelector('#timeline li').textContent", "shop69 of pool web is down")
	for _, width := range []int64{1280, 390} {
		b.screen(width, 900, "light")
		b.until(`(() => {
			const list = document.querySelector('#timeline');
			list.scrollIntoView({ block: 'center' });
			const box = list.getBoundingClientRect();
			return document.elementFromPoint(box.left + box.width / 2, box.bottom - 15).closest('li').textContent;
		})()`, "lb2 took the VIP")
		b.screenshot(fmt.Sprint("last-move-", width))
	}
}
