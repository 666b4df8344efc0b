package hook

import "testing"

func TestTroubleReachesOnlyHooksThatNameIt(t *testing.T) {
	s := NewScheduler([]Rule{
		{Name: "all", Concurrency: 1, Queue: 1},
		{Name: "serf", Events: SerfNames, Concurrency: 1, Queue: 1},
		{Name: "mail", Events: []string{Trouble}, ActiveOnly: true, Concurrency: 1, Queue: 1},
	})
	s.Add(Event{Name: Trouble, Active: false})
	if started := s.Start(nil); len(started) != 1 || started[0].Rule != 2 {
		t.Errorf("these have started: %+v", started)
	}
}
