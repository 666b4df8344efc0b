package supervise

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
)

func TestAUserThatThereIsNotIsAnErrorButForTheDefault(t *testing.T) {
	if _, err := identityOf("nobody-of-this-name"); err == nil || !strings.Contains(err.Error(), "useradd --system nobody-of-this-name") {
		t.Errorf("error %v, want one with the remedy", err)
	}
	if who, err := identityOf(config.DefaultUser); err != nil || who.Cred == nil && who.Note == "" {
		t.Errorf("%+v, %v", who, err)
	}
}

func TestEachProcessHasAUserOfItsOwn(t *testing.T) {
	names := make(map[uint32]string)
	for name, uid := range fallbackUIDs {
		if other := names[uid]; other != "" {
			t.Errorf("%s and %s run as user %d", name, other, uid)
		}
		names[uid] = name
	}
}
