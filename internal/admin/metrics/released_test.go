package metrics

import (
	"regexp"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

// Users' alert rules and boards depend on the names of metrics and labels.
func TestReleasedMetricsKeepTheirNamesKindsAndLabels(t *testing.T) {
	firstThreeColumns := regexp.MustCompile(`(?m)^\| .tandem_([^|]*\|){3}`)
	pinned.Lines(t, "testdata/%s-metrics.txt", firstThreeColumns.FindAllString(Document(), -1))
}
