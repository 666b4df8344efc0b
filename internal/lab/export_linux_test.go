package lab

// Starve stops the cable's goroutines at their next frame, as a lack of processor time does.
func (c *Cable) Starve() (undo func()) {
	c.mu.Lock()
	return c.mu.Unlock
}
