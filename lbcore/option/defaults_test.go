package option

import (
	"testing"
	"time"
)

func TestOnlyAZeroThatIsNotValidGetsTheDefault(t *testing.T) {
	type options struct {
		Count int           `default:"3" min:"1"`
		Given int           `default:"3" min:"1"`
		Off   int           `default:"3" min:"0"`
		Wait  time.Duration `default:"2s" min:"10ms"`
		Never time.Duration `default:"2s" min:"0s"`
		Kind  string        `default:"fast"`
		On    bool          `default:"true"`
	}
	got := options{Given: 7}
	SetDefaults(&got)
	if want := (options{Count: 3, Given: 7, Wait: 2 * time.Second, Kind: "fast"}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}
