package collect

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

func TestTheDoctorChecksTheAppsOfAnAgent(t *testing.T) {
	app := httptest.NewServer(nil) // it has no pages
	defer app.Close()
	_, port, _ := strings.Cut(app.Listener.Addr().String(), ":")
	for check, want := range map[string]string{"tcp": doctor.Good, "/healthz": doctor.Error} {
		cfg, err := config.LoadAgent("", config.AgentFlags{Pools: []string{"web"}, Ports: []string{port}, Checks: []string{check}, Join: []string{"127.0.0.1"}})
		if err != nil {
			t.Fatal(err)
		}
		if got := AgentFindings(t.Context(), cfg)[0]; got.Level != want {
			t.Errorf("with the check %s: got %+v, want the level %s", check, got, want)
		}
	}
}
