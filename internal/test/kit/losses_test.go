package kit

import (
	"reflect"
	"strings"
	"testing"
)

func TestEachLossIsJudged(t *testing.T) {
	for i := range reflect.TypeFor[Losses]().NumField() {
		var one Losses
		reflect.ValueOf(&one).Elem().Field(i).SetInt(1)
		if got := one.Beyond(Losses{}, Losses{}); len(got) != 1 || !strings.HasPrefix(got[0], LossNames[i]) {
			t.Errorf("%+v beside no loss: got %q, want %s", one, got, LossNames[i])
		}
		if got := one.Beyond(one); len(got) != 0 {
			t.Errorf("%+v beside the same loss: got %q, want nothing", one, got)
		}
		if got := one.Beyond(Losses{}, one); len(got) != one.POSTsRanTwice {
			t.Errorf("%+v with that allowance: got %q, want only a POST that ran twice", one, got)
		}
	}
}
