// Package agent implements "tandem agent". It runs beside web apps, or as their parent, and announces the apps to the
// balancers as long as they are well.
//
// It guarantees:
//   - An app is announced only while its local check succeeds. Every change reaches each balancer
//     directly over TCP, with gossip as the second path.
//   - Processes start in order, each when the processes that it depends on are ready. A process
//     that ends is restarted according to its policy, after a pause that grows while it keeps
//     failing. If the process is an app, it is no longer announced in the meantime. When an app's
//     process must not be restarted, the agent ends with that process's exit code.
//   - On SIGTERM or SIGINT the apps drain. They are announced as draining, and serve until each
//     balancer reports that it sends no more requests and has none running, or until the drain
//     time is over. Connections that balancers forward to a VIP on this host count, too. Then the
//     processes are stopped, each before those that it depends on, and the agent leaves the
//     cluster. A second such signal ends everything at once. Other signals are passed on to the
//     processes that are apps.
//   - As process 1 of a container it reaps orphans. If the agent is killed, its processes are
//     killed, too (Pdeathsig).
//   - The output of the processes is passed on in whole lines, with the process's name if there
//     are several. The newest lines are kept in a ring of limited size, which balancers may read
//     (see Security), and sent to a collector if there is one. Neither ever delays a process.
//   - An app can change its weight, and drain, on a unix socket: HTTP with JSON, see socket.go.
//
// Use:
//
//	cfg, err := config.LoadAgent(file, flags)
//	signals := make(chan os.Signal, 8)
//	signal.Notify(signals, agent.Signals()...)
//	code, err := agent.Run(ctx, agent.Config{Agent: *cfg}, signals)
//
// # Security
//
// Every host with the gossip key can claim to be a balancer, and the other apps have that key. So an agent shows its
// log only over encrypted gossip, and only to a balancer that signs its question with a key derived from the balancer
// key. The public half of that key is in the agent's gossip key file (package protocol). A host with the gossip key that
// can capture the traffic between the two can still read the log. A false balancer can also claim that requests are
// running, and so delay the end of the agent until the drain time is over.
//
// For a rehearsal, a balancer that proves its identity in the same way may tell the agent to restart one app, and to
// request a page of the site for a while (requests_linux.go).
//
// plan.go decides what runs when, and is pure. One goroutine (loop) owns all state; other goroutines send it functions
// to call. Run owns all its goroutines and the processes, and returns when all have ended.
package agent
