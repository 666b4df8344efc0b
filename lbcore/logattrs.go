package lbcore

// logAttrs returns the attributes that name b in the log, and then more.
func (b *Backend) logAttrs(more ...any) []any {
	attrs := []any{"pool", b.pool.name, "backend", b.id, "addr", b.address()}
	if name := b.name.Load(); name != nil && *name != "" {
		attrs = append(attrs, "name", *name)
	}
	return append(attrs, more...)
}
