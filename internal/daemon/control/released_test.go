package control

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/history"
	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/internal/test/pinned"
)

// Types that users' programs, stored files and older versions of Tandem read or write as JSON, by the names that they
// have in testdata.
var releasedTypes = map[string]any{
	// The admin API and 'tandem … --json'.
	"api.Status":       status.Status{},
	"api.Cluster":      status.Cluster{},
	"api.Member":       status.Member{},
	"api.Timeline":     status.Timeline{},
	"api.Story":        status.Story{},
	"api.Reload":       api.Reload{},
	"api.LogPage":      api.LogPage{},
	"api.WatchBegin":   api.WatchBegin{},
	"api.WatchMissed":  api.WatchMissed{},
	"api.Routes":       settings.Routes{},
	"api.BackendOrder": api.BackendCommand{},
	"api.KeyOrder":     api.KeyCommand{},
	"api.Keys":         api.Keys{},
	"api.Event":        api.Event{},
	"api.Done":         api.Done{},
	"api.Error":        api.Error{},
	// Hooks and templates.
	"hook.Event":    hook.Event{},
	"template.Data": template.Data{},
	// Files of the state directory, and messages between balancers and agents of two versions.
	"timeline.Entry":            status.Entry{},
	"control.hand":              overrides.Override{},
	"control.report":            report{},
	"control.timelineQuestion":  timelineRequest{},
	"control.timelineAnswer":    timelineResponse{},
	"control.errand":            remoteCommand{},
	"control.errandDone":        commandResult{},
	"protocol.Question":         protocol.Question{},
	"protocol.InFlight":         protocol.InFlight{},
	"protocol.Log":              protocol.Log{},
	"protocol.LabelsQuestion":   protocol.LabelsQuestion{},
	"protocol.Labels":           protocol.Labels{},
	"control.inventoryRequest":  inventoryRequest{},
	"control.inventoryResponse": inventoryResponse{},
	// Messages of a rehearsal, between the same.
	"api.Harm":                 api.Fault{},
	"api.AppRestart":           api.AppRestart{},
	"api.Visit":                api.Probe{},
	"api.Visited":              api.ProbeResult{},
	"protocol.RestartQuestion": protocol.RestartQuestion{},
	"protocol.Restart":         protocol.Restart{},
	"protocol.VisitQuestion":   protocol.VisitQuestion{},
	"protocol.Visit":           protocol.Visit{},
	// Messages between a keeper and a proxy of an earlier version, which it adopts or replaces.
	"ipc.Orphan":          ipc.Orphan{},
	"ipc.ProxyState":      ipc.ProxyState{},
	"ipc.Pools":           ipc.Pools{},
	"ipc.Clients":         ipc.Clients{},
	"ipc.Drain":           ipc.Drain{},
	"ipc.Retire":          ipc.Retire{},
	"ipc.Stop":            ipc.Stop{},
	"ipc.Link":            ipc.Link{},
	"ipc.AwaitFirst":      ipc.AwaitFirst{},
	"ipc.FirstServed":     ipc.FirstServed{},
	"ipc.Issue":           ipc.Issue{},
	"ipc.Took":            ipc.IssueAck{},
	"ipc.RunCheck":        ipc.RunCheck{},
	"ipc.CheckEnded":      ipc.CheckEnded{},
	"ipc.Counts":          ipc.Counts{},
	"ipc.Stored":          ipc.Stored{},
	"status.Rehearsal":    status.Rehearsal{},
	"control.historyLine": history.Line{},
}

func TestWhatWasReleasedIsReadAndWrittenAsBefore(t *testing.T) {
	pinned.JSON(t, "testdata/%s.json", releasedTypes)
}
