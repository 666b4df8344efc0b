// Package status tests whether the status, the timeline, the alerts and a rehearsal say what has happened.
package status
