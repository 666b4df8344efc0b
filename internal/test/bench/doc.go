// Package main measures whether Tandem keeps its promises, and compares it with its best peer. It does so from
// outside, with real processes in a lab of namespaces (internal/lab).
//
//	go run ./internal/test/bench promises                       # every time of docs/failover/failures.md; fails if one is exceeded
//	go run ./internal/test/bench failover                       # every fault, 10 times, Tandem alone
//	go run ./internal/test/bench failover --peer keepalived     # the same, beside keepalived and HAProxy
//	go run ./internal/test/bench failover --json -n 3 --fault power-loss,node-freeze --interval 20ms,5ms
//	go run ./internal/test/bench failover --check --sites 4 -n 1 # fails when Tandem breaks a promise; CI's form
//	go run ./internal/test/bench table RUN.json                 # a saved --json as the table of docs/about/measured.md (as --table)
//	go run ./internal/test/bench handover --peer keepalived     # planned switches under load, and a crash under waiting clients
//	go run ./internal/test/bench hiccups --check --sites 2      # lost packets, pauses and busy apps; fails if Tandem is worse than its peer
//	go run ./internal/test/bench surge --before OLD --sites 8   # more demand than the apps can serve, and peaks that must do no harm
//	go run ./internal/test/bench browsers --peer keepalived     # what a failover costs clients that keep connections
//	go run ./internal/test/bench listeners --peer keepalived    # when 9,000 silent WebSockets behind NAT learn of a power loss or a drain's end
//	go run ./internal/test/bench docker                         # the site of deploy/docker, on Docker Engine
//	go run ./internal/test/bench apps -n 5 --peer serf          # an app joins, leaves, dies: beside Serf with HAProxy
//	go run ./internal/test/bench membership                     # hundreds of agents at once, and pools of thousands
//	go run ./internal/test/bench transfers --before OLD,OLDER   # what the buffers do to downloads, streams and uploads
//	go run ./internal/test/bench checks --peer haproxy          # what the checks of 5,000 backends cost
//	go run ./internal/test/bench large --peer haproxy           # start, rest and reload with 10,000 backends or pools
//	go run ./internal/test/bench reloads --peer haproxy         # what WebSockets hold through reloads
//	go run ./internal/test/bench sites                          # commands and routes with 1 to 10,000 sites
//	go run ./internal/test/bench overload --minutes 10 --interval 5ms --quota 0.5
//	go run ./internal/test/bench overload --minutes 10 --busy 50 --share 1   # pair, apps and 100 busy loops on one processor
//	go run ./internal/test/bench idle --peer keepalived         # what a pair uses that has nothing to do
//	go run ./internal/test/bench spread --peer keepalived-0.1s  # both balancers carry: what it costs, and what is lost with one
//	go run ./internal/test/bench forward --peer keepalived-0.1s # packets past the proxy: throughput, and what is lost with the active
//	go run ./internal/test/bench nat --peer keepalived-0.1s     # pgbench, LISTEN, ssh and a WebSocket through power losses; and speed
//	go run ./internal/test/bench rest                           # LISTEN and ssh behind nat: a megabyte, a power loss, ten silent minutes
//	go run ./internal/test/bench databases                      # Patroni and Galera by the recipes, through faults: no lost row, one writer
//	go run ./internal/test/bench copies                         # 100,000 translated connections are copied: how long it takes, and how late adverts get
//	go run ./internal/test/bench soak --minutes 30              # apps come and go, the VIP moves, the file changes; nothing may be lost or grow
//
// Results go to standard output as a table, or with --json as one object (for overload, a list) and nothing
// else. Standard error gets a line for each repetition, with the time at which the run will be over. With
// --logs, the output of every daemon goes to files. The program runs as root or as an ordinary user. Exit code
// 0 means that every repetition could be carried out, whatever it measured. With --check it also means that
// Tandem kept what it promises at any speed (check.go), and that it reported each change of state once, with
// the name of the fault. ^C, or the end of --within between two repetitions, ends the run with the results so
// far.
//
// # What is measured
//
// A client sends a request to the VIP on a new connection every 2 ms (internal/lab/client), and a watcher sees
// which host owns the VIP (internal/lab/owners). Neither of them asks a daemon anything. A repetition has these
// steps: build a fresh site, wait until it serves calmly, inject the fault (faults.go), hold it, undo it,
// and wait until the site serves calmly again. Tandem gets its fault only after it has served for 5 s. Before
// that, a backup waits longer for an active node that hangs: a second.
//
//	outage       longest gap between two good responses that overlaps the time from the
//	             fault until it is undone
//	on return    longest such gap that begins after the undoing: what a thaw, a heal, or
//	             the return of a lost node costs
//	failed       requests without a good response, of those due from the fault to the end
//	two owners   how long more than one host owned the VIP, over the same time
//	none         the longest time in which nobody owned it
//	wrong cache  how long the client's ARP cache pointed at a host that did not own it, to
//	             15 ms; a host that lost its keeper may serve on meanwhile
//
// Some faults have a fixed length. The others last as long as the stack needs to notice what it can notice: 2
// s, or 4.5 s with adverts every second. A repetition is over when the site has served calmly for 1.5 s without
// a break, and the stack has settled. It has settled when the VIP is back where it always ends (keepalived
// preempts), or when the time for that has passed: the time to notice a fault, plus half a second. A repetition
// ends after a minute at most. So the sum of failed requests depends on these times. The outages do not, if
// they are shorter.
//
// A thread is stopped in the way of debuggers (ptrace). The threads of a proxy that run its loops are found by
// their processor time; the keeper's sender has a name.
//
// Each repetition has a fresh site, so that it does not depend on the one before, and only one lab exists at a
// time. Repetitions of different stacks alternate, and their order rotates, so that other work on the machine
// affects all stacks alike. That is also why absolute numbers from a busy machine mean little, and ratios mean
// more. The fault called nothing is the control: its figures come from the machine alone.
//
// # Planned switches
//
// handover moves the VIP in a planned way while many clients are at work (internal/lab/client). There is a
// request on a new connection every 2 ms, 20 requests of 3 s each in flight, 10 clients on kept connections, 20
// streams of messages that are compared, and an upload whose hash is checked. Whatever one of them does not get
// counts as failed. A move lasts from the order until the new owner answers on the wire. keepalived and HAProxy
// are stopped as gracefully as they can be: first keepalived, which hands the VIP over, then HAProxy by
// SIGUSR1, its soft stop, which may go on for 10 s. In a crash, 20 clients wait for a response when the active
// node loses its power. Each one comes back when it learns that its connection is gone, and gives up after 15
// s.
//
// # The programs compared
//
// All stacks get the same hosts, apps, load and faults: two balancers, three apps and a client on one switch.
// Tandem's apps join by themselves; HAProxy's are in its configuration. keepalived and HAProxy are Debian's
// packages, configured as their documents show (peer_conf.go). Their adverts come every 1 s (the default),
// every 0.1 s, or every 0.01 s at real-time priority. HAProxy is started again 100 ms after its end, as by
// Debian's unit. Killed VIP daemons are started again when the fault ends, on both sides. A stack is stopped in
// the kindest order: first keepalived, which hands the VIP over, and then HAProxy. If no faults are named, the
// two faster settings go through only those faults in which the interval of adverts matters most. Only Tandem
// goes through faults of its own parts.
//
// overload keeps every processor busy four times over while the client sends requests. Nothing is broken, so
// each change of the owner is a false alarm. --quota also limits each balancer by cgroups, and gives it a busy
// loop of its own that uses up the quota. So the whole balancer is stopped for the rest of each 100 ms, except
// for threads of real-time priority.
//
// # The proxy
//
// proxy measures the cost of a request, beside HAProxy and nginx (Debian's haproxy and nginx-light), one proxy
// at a time. The cost is processor time from /proc: that of the process that carries the traffic, and that of
// all processes of the product. A whole `tandem lb` runs, with keeper and control. The proxy has one processor;
// generator and backend share another. All run in one fresh host for each measurement, over its loopback
// device. All proxies add X-Forwarded-For, count, and keep their backend connections. They check the backend if
// they can, and write logs only in the scenarios site and shared. HAProxy splices large bodies. --before runs another build
// of Tandem beside this one, to show the effect of a change. Ratios compare proxies within a repetition. Gate
// on ratios and on processor time: the number of requests per second is limited by the generator as often as by
// the proxy. The scenarios large and reload measure how long clients wait while a large file is loaded: with
// one processor, all parts of the balancer share it. In the scenarios loops and shared, the proxy may use both
// processors, with one loop or thread and with two. In tls-new and tls-resumed the client offers only X25519, so
// that all proxies do the same work. In tls-new-hybrid it also offers X25519MLKEM768, as browsers do; Tandem takes
// that, and peers with OpenSSL before 3.5 cannot.
//
// The peer for HTTP/3 is Debian's caddy, which neither checks the backend nor counts. In h2-unread and h3-unread, the
// client takes 64 KiB of each response and no more; the figure is the growth of the proxy's resident memory.
//
// In the scenarios that begin with far, a cable of the lab with a delay and a rate leads to the client or to the backend.
// They measure a rate or a wait, beside all three peers. No process is pinned, and --for has no effect.
//
// In the scenarios that begin with capped, the proxy runs in a cgroup of 256 MiB, which needs root. They count the slow
// transfers that it keeps at their rate, or the memory of each, the kernel's included. Each run takes 15 s.
//
// The scenarios latency-50, latency and latency-99.9 are percentiles of the same requests, which come at random times.
// Their generator is the backend too, and never sleeps. Requests during which it lost its processor are left out, and
// counted. HAProxy runs twice, the second time as "control": a difference between proxies counts only if it is greater
// than that between these two. The table has the median of the repetitions. The lines below it have the percentile of
// all their requests together, and the median of the percentiles of single seconds, which a noisy machine disturbs
// least. Only one proxy runs at a time, or Tandem's keeper would delay the others as well.
//
// There, Tandem runs as a pair, and so does HAProxy with keepalived. All processes of the active balancer share one
// processor. The backup runs on the generator's, so the requests during which both balancers work are left out. With --cpus 2,
// all processes but the active's proxy share the generator's processor. As the generator leaves out the requests that they
// delay, the proxy is measured as on a machine with a second, idle core.
//
// # Hiccups
//
// hiccups compares what each scene costs Tandem and the old pair. The verdict "within the noise" is for what chance
// decides, such as whether a request is under way when the power fails. Under an overload that is up to 60 failed
// requests. No verdict excuses a POST that runs twice. A deploy may lose only what a stopping gunicorn resets, four
// requests, however many the old pair loses.
//
// It also reads Tandem's status every two seconds. A scene fails if that is silent when a fifth of the requests has
// failed for ten seconds, or if it speaks of failures twice in a row while all are served. It also fails if the page
// cannot be read, or if a scene that is meant for this has no reading to judge.
//
// # Surges
//
// surge sends the same requests to Tandem, to --before and to HAProxy. They come at random times, however slow the
// site is. Each product has a host of its own, with one balancer, two apps and the clients. The apps only sleep, and
// can answer 40 requests a second together, so --sites may play many scenes at once. The demand is 0.4 of that capacity
// for 5 s, then comes the scene's peak (--for), and then 0.4 again. surge_scenes_linux.go lists the scenes, and
// --scenario also takes the first part of their names. Debian's HAProxy has no HTTP/3, and sits that scene out.
//
//	goodput     answers that reach a waiting client during the peak, as a share of the capacity in that time
//	recovery    from the end of the peak until, for 3 s, each request succeeds within a second more than its work
//	failed      requests without a good answer, after all retries. Those that a client cancels early do not count.
//	            A webhook has failed if no app has run it
//	bystanders  the same, for the quiet hosts of the pool, or for the users of the healthy backend
//	wait        from when a request was due until the end of its good answer, work and retries included
//	held        the most requests that one app had at once, at work or in its queue. A listen queue also holds the
//	            connections of checks. PHP and the Node that blocks cannot see their queues
//	ran twice   writes that the apps ran more than once, also because the client repeated them
//
// With --check, an overload scene fails if Tandem claims it and stays below 70 % of goodput, or fails over 10 % of the
// bystanders. These limits are meant for the full peak. A harmless scene fails if more requests fail than with
// --before, or without that flag, if any does. A row says "busy machine" if over 1 % of its requests left 100 ms late:
// then use fewer sites.
//
// # Transfers
//
// transfers crosses the kinds of body (--part) with speed, distance and memory (--scenario); transfers_rows_linux.go
// has both lists. Run it after each change of the buffers, since what helps one row tends to harm another. Each proxy
// has a lab and a cgroup of its own, which needs root. All proxies of a row run at the same time, and so do rows that
// mostly wait. A figure is the median of the repetitions, but for cuts it is their maximum.
//
// # Apps and members
//
// apps takes one of three apps through its life while the client sends 500 requests per second: the app is
// stopped gracefully, started, killed, and its host loses power. Tandem is compared with two designs. One is
// the teaching lab's own: a Serf agent beside each app and each HAProxy, whose handler writes haproxy.cfg and
// reloads HAProxy. The other is HAProxy with its servers in the configuration and its best retry-on. The
// benchmark builds Serf outside this repository, in the user's cache. The time to the first request served
// counts from before the app's processes are started.
//
// membership starts a pair and many agents whose hosts are unplugged. It plugs them in, makes a third of them
// leave at once, and takes the power of three of ten hosts. Meanwhile it reads the pair's own status. The
// agents of a host share its address, because a kernel keeps no more than 1024 neighbours for all its
// namespaces together. The output includes what go test measures in fake time, and the cost of single
// operations. For pools, it compares the processor time of a request with 5,000 backends and with three. All
// backends are one process, and the cost of the checks without requests is subtracted.
//
// # Parts
//
// Code that needs no network is in files for every system: options, check, report and the tables. The site
// (internal/lab/site) gets a stack (stack_linux.go), and trial_linux.go does one repetition with a fault of
// faults_linux.go. Each other measurement has a file of its own name. The outer process builds the binary.
// Everything else happens inside the lab, and ends with it.
//
// # Docker
//
// docker builds the image of deploy/docker, and runs the site of its compose.yaml under names of its own. It
// scales, stops, kills, pauses and disconnects the containers, while a client in one more container sends a
// request to the VIP on a new connection every 4 ms. It also searches for the keys in everything that Docker
// shows. It needs Docker Engine and Compose, and pulls nothing.
package main
