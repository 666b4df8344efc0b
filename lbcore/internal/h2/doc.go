// Package h2 is lbcore's strict implementation of HTTP/2 (RFC 9113). It does no I/O: the caller passes bytes in and
// takes bytes out. It translates each stream's messages to and from HTTP/1.1, so that lbcore handles HTTP/2 requests
// with the same code as all others.
//
// It never reads, writes, waits, logs, starts a goroutine or looks at a clock. A [Conn] and its streams are not
// safe for concurrent use. Frames are read by x/net/http2's Framer, header blocks by its hpack.
//
// # Use
//
// [Conn.Next] takes one frame that the peer has sent, and says which stream it has changed. [Stream.Read] returns the
// peer's message as HTTP/1.1 text, with a chunked body if there was no Content-Length. [Stream.Write] takes our message
// in the same form, as far as the peer's windows and the room in [Conn.Out] allow; [Conn.Writable] tells which stream
// may go on. The owner must send the bytes in Conn.Out. The side that connects makes streams by [Conn.Open]. HTTP/1.1
// cannot express trailers after a body with a Content-Length. To receive such trailers, call [Stream.KeepTrailers]; to
// send them, call [Stream.EndWith].
//
// # Promises
//
//   - What HTTP/1.1 could misread never becomes text: control bytes, upper case and connection-specific fields,
//     doubled or misplaced pseudo-fields, a Host that differs from :authority, a body that is not as long as
//     Content-Length said. Such a message is a stream error (RFC 9113, 8.1.1), and the text goes through
//     package http1 after that.
//   - Real flow control: bytes of a body are given back to a window when they were passed on, not when they
//     came. So a connection can make us hold no more than its window, and 64 KiB of frames to be sent.
//   - Windows grow with the round-trip time (window.go), and urgent responses overtake others (priority.go, pace.go).
//   - A header block is decoded as it comes, and never yields more than the limits allow.
//   - Fields with secrets are never put into the peer's HPACK table (RFC 7541, 7.1.3).
//   - A peer that causes too much work is held back or disconnected (budget.go).
//
// # Not here
//
// The package does not support server push, CONNECT, extended CONNECT, or upgrades from HTTP/1.1 (h2c). It reads the
// priorities of RFC 7540, but ignores them.
package h2
