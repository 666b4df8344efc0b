package membership

// Forget drops a member that has failed or left: this node no longer lists it, and tries its address only if that is a
// seed. If the member returns, it joins like a new one. Forget does nothing to a live member. It also does nothing if
// [Cluster.Verify] has found the member dead but gossip has not confirmed that yet.
func (c *Cluster) Forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.table.entries[name]
	if e == nil || e.shown.Self || e.shown.State.Present() || e.current.awaitsGossip() {
		return
	}
	c.table.forget(name)
}
