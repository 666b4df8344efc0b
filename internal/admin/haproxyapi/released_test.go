package haproxyapi

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestReleasedColumnsKeepTheirPlaces(t *testing.T) {
	var places []string
	for i, name := range columns {
		places = append(places, fmt.Sprint(i, " ", name))
	}
	pinned.Lines(t, "testdata/%s-columns.txt", places)
}
