// Package runner is the process that runs a balancer's hooks and check commands, and renders its templates. There is one
// runner for each user that they run as, and none if nothing is configured.
//
// Why a separate process: a hook must not run as the user of control. Control's memory holds the gossip key, and any
// process of the same user could read or stop control. Only the keeper can change users, but the keeper must not fork:
// a burst of events, or a machine that is slow to fork, would delay its adverts. So the keeper starts a process once,
// with the user and the groups asked for and nothing else: no capability and no way to gain one, no key, no listening
// socket, no file. That process forks.
//
//	keeper ── programs that may run ──► runner (user tandem-hook) ──► /usr/local/bin/handler
//	control ─ when, and the input ──────►┘                       └──► …
//
// Control says when to run a hook and gives the input. It refers to a hook by name; the commands come only from the
// keeper. Suppose an attacker takes control over through the network. Then control can still run only programs that are
// configured now or were before the last reload, and can set only variables named TANDEM_… and SERF_….
//
// A reload changes which programs may run. ipc/helpers.go explains how commands keep their meaning meanwhile. Running
// programs are not affected. If a runner's user has no programs any more, the runner ends when all of its running
// programs have ended.
//
// Programs are bounded in time, output and number ([hook.Run], [hook.MaxRunning]). The runner enforces their time
// limits. So when the runner is told to stop, or its keeper is gone, its programs are killed too. If only the control
// process ends, its programs run on, and the runner logs their results.
package runner
