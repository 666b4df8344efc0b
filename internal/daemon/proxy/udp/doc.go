// Package udp passes datagrams between clients and backends, for services that speak UDP: DNS, syslog, games.
//
// A flow is the traffic between one address and port of a client and one address of this host. Its first
// datagram picks a backend, and all later datagrams go there too, from a socket that belongs to the flow. What
// the backend sends back to that socket goes to the client, from the address that the client had sent to. A
// flow ends when nothing has passed for a time, or when its backend is gone. The client's next datagram then
// starts a new flow.
//
//	r, err := udp.New(udp.Config{Socket: fd, Pick: pick, Idle: time.Minute})
//	err = r.Run(ctx)
//
// The number of flows is bounded. At the limit, a new flow replaces the one that was silent for longest. A DNS
// client, for example, uses a new port for each question and never returns to the old one.
//
// [Relay.Run] has one goroutine for the clients, and one for each flow. All have ended when it returns.
package udp
