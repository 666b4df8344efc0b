package lbcore

// endsLoop refuses the request if it has passed the pool too often, and reports whether it has done so.
func (x *exchange) endsLoop(v *poolView) bool {
	if v.pool.reentry.passes(&x.req) < maxPasses {
		return false
	}
	v.reportLoop(x.c.conn().f.name, x.w.Now())
	x.reject(508, "loop")
	return true
}
