// Package proxy is the process that carries traffic: a shell around lbcore that receives its sockets and commands
// over ipc, and has no rights, no keys and no configuration file.
//
// The keeper gives the proxy its listening sockets and the settings of its pools. Control gives it the backends
// in these pools. The proxy reports the state of its backends to both. One goroutine talks to the keeper, one
// to control, and one makes the reports; the rest belong to lbcore.
//
// The proxy ignores SIGTERM and SIGINT, since the keeper decides when it ends. It starts to read its sockets
// when told to serve. When told to drain, it closes each connection after its next response, but no idle
// connection, until it is told to resume. When told to retire, it leaves the sockets to its successor, drains,
// and ends with its last connection or at the deadline. When told to stop, it ends with its last request.
//
// When the keeper is gone, the proxy serves on for the orphan time. A new keeper can connect to the rendezvous
// socket in that time. If it runs as the same user as the old one, it gets all descriptors and takes over. If
// no such keeper comes, the proxy retires. When control is gone, the proxy keeps the backends that it knows.
package proxy
