package lbcore

// With BackendTLS.SNIFromHost, a connection to a backend serves only the name that it was made for. All names share the
// backend's MaxIdle. Clients can invent names, so at that limit the connection that was idle longest makes room.

// noteServerName keeps the name in the Host header that the backend gets, if the pool needs it.
func (x *exchange) noteServerName(pool *poolView) {
	if !pool.tls.sendsHost() {
		return
	}
	host := x.req.Host
	switch {
	case x.rule != nil && len(x.rule.host) > 0:
		host = x.rule.host
	case len(host) == 0:
		host = x.host()
	}
	x.hostName = serverNameOf(string(host))
}

// serverName returns the name for which the request's connection must have been made, or "" if there is none.
func (x *exchange) serverName() string {
	if x.hostName == "" || !x.pool.tls.sendsHost() { // a reload may have changed the pool since noteServerName
		return ""
	}
	return x.hostName
}

// explainHandshake is explainTLS for the handshake of u.
func (u *upstream) explainHandshake(err error) error {
	if err = explainTLS(err); u.serverName != "" {
		return hostError{err}
	}
	return err
}

// makeRoom closes the oldest idle connection if u has a name, and would not be kept otherwise.
func (u *upstream) makeRoom(idle *upstreamList, maxIdle int) {
	if u.serverName == "" || idle.n < maxIdle {
		return
	}
	oldest := idle.first
	for oldest.next != nil {
		oldest = oldest.next
	}
	oldest.close()
}

// makeRoomForHTTP2 is makeRoom for a new HTTP/2 connection. It closes the first that was made of those without a stream.
func (u *upstream) makeRoomForHTTP2(maxIdle int) {
	all := u.slot().conns.h2
	if u.serverName == "" || len(all) < maxIdle {
		return
	}
	for _, t := range all {
		if len(t.streams) == 0 {
			t.retire()
			return
		}
	}
}
