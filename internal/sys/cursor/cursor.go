// Package cursor reads the fields of a binary message in order, in network byte order. After the first error all fields
// are zero, so a decoder checks only once, at the end. It uses nothing but the standard library, as the election must.
package cursor

import "encoding/binary"

// Cursor is a place in a message.
type Cursor struct {
	rest  []byte
	err   error
	short error
}

// New returns a cursor at the start of b. short is its error if a field goes beyond the end.
func New(b []byte, short error) Cursor { return Cursor{rest: b, short: short} }

// Err returns the first error.
func (c *Cursor) Err() error { return c.err }

// Require makes err the cursor's error unless ok, and reports whether there is still none.
func (c *Cursor) Require(ok bool, err error) bool {
	if !ok && c.err == nil {
		c.err = err
	}
	return c.err == nil
}

// Len returns how many bytes are left.
func (c *Cursor) Len() int { return len(c.rest) }

// Bytes returns the next n bytes without copying them; nil after an error.
func (c *Cursor) Bytes(n int) []byte {
	if !c.Require(n <= len(c.rest), c.short) {
		return nil
	}
	field := c.rest[:n]
	c.rest = c.rest[n:]
	return field
}

// Bytes8 and Bytes16 read a length of so many bits, and then as many bytes.
func (c *Cursor) Bytes8() []byte  { return c.Bytes(int(c.Byte())) }
func (c *Cursor) Bytes16() []byte { return c.Bytes(int(c.Uint16())) }

// Array16 returns the next 16 bytes, such as an address.
func (c *Cursor) Array16() (a [16]byte) {
	copy(a[:], c.Bytes(len(a)))
	return a
}

func (c *Cursor) Byte() byte     { return byte(c.number(1)) }
func (c *Cursor) Uint16() uint16 { return uint16(c.number(2)) }
func (c *Cursor) Uint32() uint32 { return uint32(c.number(4)) }
func (c *Cursor) Uint64() uint64 { return c.number(8) }

func (c *Cursor) number(size int) uint64 {
	var b [8]byte
	copy(b[len(b)-size:], c.Bytes(size))
	return binary.BigEndian.Uint64(b[:])
}
