// Package membership finds the members of a cluster by gossip: balancers, and agents that announce apps. It wraps
// hashicorp/memberlist (SWIM with Lifeguard). Package membershiptest simulates a network, for tests without sockets.
//
// # Use
//
// Each member opens a [Cluster], says in its [Meta] what it is, and runs it. An agent announces an app like this:
//
//	apps := []membership.App{{Pool: "web", Addr: appAddr}}
//	c, err := membership.Open(membership.Config{
//		Name: "web1", Seeds: []string{"192.168.42.11"}, Keys: [][]byte{key},
//		Meta: membership.Meta{Role: membership.RoleAgent, Apps: apps},
//	})
//	defer c.Close()
//	go c.Run(ctx)
//	…
//	err = c.Leave(ctx) // otherwise the other members consider this one failed
//
// A balancer has [RoleBalancer], and reads the whole list again after each event:
//
//	for range c.Events() {
//		for _, m := range c.Members() {
//			for i, app := range m.Meta.Apps {
//				if m.State.Present() && app.Addr.IsValid() {
//					… // m.AppID(i) serves app.Pool at app.Addr
//				}
//			}
//		}
//	}
//
// For package lbcore, AppID is a backend's ID; copy the app's Addr, Weight and Drain.
//
// Several members on one host each need their own Config.Bind.
//
// # Terms
//
//   - A member is one process in the cluster. It is a balancer, or an agent that announces the apps of its host.
//   - A seed is the address of a member through which a new member joins the cluster.
//   - A member is live while it is alive or suspect; [State.Present] tests for that. Otherwise it has failed, or has
//     left gracefully.
//   - An incarnation is one life of a member's process, from its start to its end. A member keeps its name when it
//     restarts. (memberlist's incarnation numbers are something else.)
//   - A site is one installation of a cluster. A cloned cluster has the same keys, but is another site; see Config.VIPs.
//   - A gossip key encrypts all messages. A balancer's signing key proves who has sent a command.
//   - An advert is a heartbeat of package election. This package only publishes the address at which a balancer
//     receives adverts, and relays datagrams to that address.
//
// # Methods by task
//
// Most programs need only the first two groups of these methods of [Cluster].
//
//   - Take part: [Cluster.Run], [Cluster.SetMeta], [Cluster.Leave], [Cluster.Close].
//   - Observe: [Cluster.Events], [Cluster.Members], [Cluster.Self], [Cluster.SeedsTried], [Cluster.Stats].
//   - Find and lose members: [Cluster.Join], [Cluster.SetSeeds], [Cluster.Verify], [Cluster.Forget].
//   - Send messages: [Cluster.Send] with [Cluster.Messages], [Cluster.Broadcast] with [Cluster.UserEvents],
//     [Cluster.Ask], [Cluster.Relay].
//   - Replace the gossip key: [Cluster.AddKey], [Cluster.UseKey], [Cluster.RemoveKey], [Cluster.ListKeys].
//
// # Guarantees
//
//   - Members can start in any order, and a partition heals by itself: [Cluster.Run] always goes on trying the seeds
//     and the members that it has known. (memberlist alone never rejoins after a partition.) Config.Snapshot keeps the
//     addresses of those members across a restart.
//   - [Cluster.Events] arrive in order, and none is lost. Its comment explains how the queue is bounded.
//   - A change of Meta goes to every balancer directly by TCP, and also to all members by gossip. Each member also
//     exchanges its whole state with each balancer once by TCP, so that a balancer's list does not depend on a few UDP
//     packets.
//   - An agent probes its balancers a few times a second (less often in a large cluster), and tries the seeds and the
//     VIPs again when no balancer answers. It rarely probes other agents, so hundreds of agents cost each other little.
//     As long as a balancer answers, agents leave it to the balancers to reach an agent that was found dead.
//   - A balancer with a reason to doubt an agent need not wait for gossip: [Cluster.Verify] finds out within a second.
//   - A member that starts again under its old name is the same member, at its old or at a new address. Two live members
//     with one name are a conflict: both get an Event, and log an error.
//   - A copy of a cluster stays apart from the original, though it has the same keys and snapshot: see Config.VIPs.
//   - If the path from a node to a balancer is broken, other members relay the node's datagrams ([Cluster.Relay]). They
//     relay only to the advert addresses of balancers, and at a limited rate.
//   - Gossip keys can be replaced while all members stay: [Cluster.AddKey], [Cluster.UseKey], [Cluster.RemoveKey]. A key is
//     used only when every member has it, and only its fingerprint is ever shown.
//   - A user-defined event reaches every member exactly once: [Cluster.Broadcast].
//   - A member can ask another one and gets the answer by TCP: [Cluster.Ask].
//   - No message from a hostile or newer member crashes this one. Messages that cannot be decoded are counted and ignored.
//
// # Goroutines
//
// Open binds the sockets and starts memberlist, whose goroutines end with Close. All goroutines of this package belong
// to Run, which returns when they have ended. There are two exceptions. First, memberlist takes no contexts, so a Send,
// SetMeta, Join or Leave whose context has ended continues in the background for up to 3 s. Close waits for these
// calls, and for a running Verify. Second, a ping that is under way ends by itself within half a second. Without Run,
// other members can join this Cluster, but it joins nobody, delivers nothing on its channels and relays no datagrams.
//
// # Security
//
// A host that has the gossip key can announce itself in any role, and declare other members dead. If there is no key,
// every host that Config.Admit lets in can do so. Therefore:
//   - A member with Config.TrustedKeys changes its keys and accepts user events only if the command is signed. Without
//     TrustedKeys it obeys every member that claims to be a balancer. [Cluster.Send] and answers are never signed.
//   - This package does not decide which balancer is active. Package election has its own key.
//   - The code that fills a pool with members decides from which networks those members may come.
//   - A hostile member can give any address as its advert address. Other members then relay the hostile member's
//     datagrams to that address, one for one. Each member relays at most 1600 datagrams of 1200 bytes per second.
//   - Decoding is bounded and fuzzed. Names, addresses and texts are checked before other code sees them.
//   - New members are admitted at a limited rate: a burst of 2048, then 200 per second. At most 256 live members may
//     share one address. So a flood of invented members displaces no known member, but real new members may have to
//     wait.
package membership

// memberlist identifies a node only by its name, and refuses a known name at a new address until the old node was found
// dead. So a member takes a new node name each time it starts: "s1#<start in ms, base 36>-<random>". That is the "wire
// name" of this incarnation. This package combines the incarnations of one member name into one [Member]. A restart is
// therefore seen at once, is never confused with old gossip about the previous incarnation, and need not wait until
// memberlist allows a dead node's name to be reused.
