// Package diagnose interprets what the balancers report. The status, the page, the doctor, 'tandem why', the refusals of
// commands and the metrics behind the alerts all ask it, so they cannot contradict each other.
//
// It keeps three rules:
//
//   - A claim is a prediction. Whether a balancer can take over, can be rebooted, or gets the VIPs without loss follows
//     from the verdicts of readiness and from the votes, as they would be without the host in question (takeover.go).
//   - An old fact is not stated as present. Reports, adverts and self-tests count only while their source is heard.
//   - A remedy can be followed. It depends on how these balancers are run and configured (remedy.go).
//
// A new kind of trouble is one call of finder.add, which every reader then shows. The package is pure: it has no clock,
// goroutine or socket.
package diagnose
