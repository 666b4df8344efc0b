package hook

import "testing"

func TestAHeldEventKeepsItsPlace(t *testing.T) {
	s := NewScheduler([]Rule{{Name: "role", Events: States, Concurrency: 1, Queue: 8}})
	s.Hold("db")
	s.Add(Event{Name: Active, Group: "db"})
	if started := s.Start(nil); len(started) > 0 || s.SteppedDown("db") {
		t.Fatalf("while it is held: %v have begun, stepped down: %v", started, s.SteppedDown("db"))
	}
	s.Add(Event{Name: Fault, Group: "db"})
	s.Release("db")
	for _, want := range []string{Active, Fault} {
		if s.SteppedDown("db") {
			t.Errorf("it has stepped down before the hook for %s has begun", want)
		}
		started := s.Start(nil)
		if len(started) != 1 || started[0].Event.Name != want {
			t.Fatalf("%v have begun, want %s", started, want)
		}
		s.Ended(started[0].ID, Result{})
	}
	if !s.SteppedDown("db") {
		t.Error("it has not stepped down after its hook for fault")
	}
}
