package apply

import (
	"encoding/json"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
)

func TestAVersionIsReadOnce(t *testing.T) {
	p := &process{store: store{"tandem.toml"}, overrides: config.Overrides{Name: "lb1"}}
	read := func(pool string) *outline {
		data, _ := json.Marshal(version(pool))
		o, err := p.outline(data)
		if err != nil {
			t.Fatal(err)
		}
		return o
	}
	if first, again, other := read("a"), read("a"), read("b"); first != again || first == other {
		t.Errorf("%p, then %p, and %p for another version", first, again, other)
	}
}
