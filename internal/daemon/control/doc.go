// Package control is the operator's side of a balancer. It speaks gossip, knows the members, tells the proxy which
// backends each pool has, and serves the admin API. It has no rights. It passes on what operators order, such as a
// handover; nothing else that happens here can move a VIP or delay an advert.
//
// After each event of the cluster it computes the whole list of each pool, from members and static backends, and sends
// the list to the proxy. It never edits a list. So a lost event, a restart of either process and a burst of joins all
// end with the same lists.
//
// When the keeper's own path to another balancer is broken, control has three members of the cluster carry its queries
// there. Control can read them. It cannot forge an answer if there is a balancer key, because only the keepers have it.
//
// What operators set by hand for a backend (drain, maint, a weight) overrides these lists. Each balancer keeps all of
// these settings. The latest one counts, and each balancer tells the others at once and again every 30 s
// (package overrides). In a reload control first sends the proxy the coming lists to check. It changes its own
// configuration when all processes have agreed (ipc/reload.go).
//
// It keeps the timeline (package recorder): what the keeper reports of each change of state, and what control sees itself, which
// is members, backends, processes and commands. The keeper opens the files. Without a state directory the timeline is in
// memory, and a new control process has only the keeper's latest reports.
//
// It raises events for hooks (package hook). Package programs decides which program runs when; other processes run them
// (package runner), under names that the keeper gave them. An event can be raised twice: a new control process meets every
// member for the first time, and without a state directory it hears the keeper's latest transitions again.
//
// The same processes render templates (package template), when their data has changed and then been the same for a while.
// Nothing is rendered before the seeds have been tried, since a file without backends would be worse than an old one.
//
// All requests that other machines may send, and who may send each, are in one table (requests_linux.go).
//
// Balancers ask each other for their status by gossip's own connections: every second while somebody looks at it, else
// every 5 s. So each can show the whole cluster, and the last status of a dead node with its age. Anybody with the
// gossip key could send a false status, so nothing but messages to people depends on it: package alerts decides from
// these reports when hooks are told of a trouble, and by which balancer.
//
// Control ignores SIGTERM and SIGINT, and leaves the cluster when the keeper sends Stop. When the keeper is gone it
// ends at once, without leaving: the next keeper starts a new one, which gets from the proxy what gossip has not told
// it yet.
package control
