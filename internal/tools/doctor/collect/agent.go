package collect

import (
	"context"
	"fmt"

	"github.com/tandem-lb/tandem/internal/agent"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// AgentFindings makes the check of each app once, for a host that has an agent and no balancer.
func AgentFindings(ctx context.Context, cfg *config.Agent) (found []doctor.Finding) {
	for _, app := range cfg.Apps {
		what := fmt.Sprintf("the app on port %d, for pool %s,", app.Port, app.Pool)
		f := doctor.Finding{ID: "app-check", Level: doctor.Good, What: what + " passes its check"}
		if err := agent.CheckOnce(ctx, app); err != nil {
			f.Level = doctor.Error
			f.What = fmt.Sprintf("%s fails its check: %v", what, err)
			f.Why = "its agent does not announce it, so it gets no requests"
			f.Fix = "start the app; if it runs, compare its port and check with " + cfg.Path
		}
		found = append(found, f)
	}
	return append(found, doctor.Finding{
		ID: "agent-host", Level: doctor.Note, What: "this host is set up for an agent; whether that runs and has joined is not checked here",
		Fix: "'tandem backends', on a balancer, shows whether its apps get requests",
	})
}
