package dsr

// Abandon closes a table's socket, as the end of its process would.
func Abandon(t *Table) error {
	conn := t.conn
	t.conn = nil
	return conn.Close()
}
