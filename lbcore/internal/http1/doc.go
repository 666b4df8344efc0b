// Package http1 is the strict, sans-I/O HTTP/1.1 codec of lbcore: bytes in, facts out, and heads to send on.
//
// It never reads, writes, waits, logs, starts a goroutine or looks at a clock, and in steady state it allocates
// nothing. Its values are not safe for concurrent use. It follows RFC 9112 and RFC 9110.
//
// # Use
//
// A [Request] or [Response] parses a head, a [BodyReader] finds the content behind it, [AppendRequest] and
// [AppendResponse] write the head that goes on, and [AppendChunk] frames content again:
//
//	n, err := req.Parse(buf, limits)         // n == 0: more bytes are needed
//	body.Reset(req.Body, limit, false)
//	data, m, done, err := body.Next(buf[n:]) // content, and how many bytes it took
//	out = http1.AppendRequest(out[:0], &req, &http1.Forward{Client: addr, KeepAlive: true})
//	out = http1.AppendChunk(out, data)       // if req.Body.Kind == http1.Chunked
//
// All slices point into the caller's buffer, or into a copy if something was repaired or escaped. A head may arrive in any pieces, and move between calls. The
// result is the same as if it had come at once, and so is the amount of work.
//
// # Promises
//
//   - A request that two parsers could read differently is refused, never repaired: both or repeated
//     Content-Length and Transfer-Encoding, codings other than a lone chunked, bare CR or LF, folded lines,
//     control bytes, white space before a colon, a missing, repeated or odd Host, names that differ from a
//     known one in "_" for "-".
//   - The same holds for a response. The exceptions are things that apps often do, and that RFC 9112 allows to
//     accept: LF alone as line end, the same Content-Length twice, spaces after a chunk's size, and chunks
//     although there is a Content-Length or the version is 1.0. The chunked framing is then used, and the
//     connection is not used again. An untidy head with only one meaning is repaired: see repair.go.
//   - Messages are always sent on as HTTP/1.1 in origin-form, with framing fields of our own. Hop-by-hop
//     fields and those that Connection names are left out, and so are trailers unless the caller asks for them.
//     Connection cannot remove Host, framing, or X-Forwarded-*.
//   - A client that is not trusted cannot say anything about itself through Forwarded or X-Forwarded-*.
//   - Every refusal has a status for the client and a stable name: see [Error]. Every error of a backend is a
//     502.
//   - Everything is bounded: see [Limits] for heads; 256 bytes of extensions per chunk; 8 KiB of trailers.
//
// # Where it is stricter than the RFCs, and where not
//
// These are refused although a recipient may accept or repair them: empty elements in Transfer-Encoding, and in
// requests identical repeated Content-Lengths and a single LF as line end. A host is a name of letters, digits, ".",
// "-" and "_", or an address. A target has no "#"; "\" and "%00" are refused in its path, since servers disagree about
// them. A request with a minor version above 1 gets 505.
//
// Accepted: bytes above 0x7f in field values, passed on as they are, and in a target, where they are escaped; an empty
// Expect; and a status line without the space behind its code. A request with a coding that is not implemented gets 501 even if chunked does not follow, where RFC
// 9112, 6.3 asks for 400.
//
// # Not here
//
// CONNECT is 501. Upgrade is reported to the caller, which decides whether it is sent on. If a request has
// several Upgrade lines, or names HTTP/2 (h2c), it is sent on as plain HTTP. The caller must handle what
// follows a 101, and make sure that it comes after the whole request. [AppendRequest] lowers Max-Forwards by one;
// the caller must answer a request in which it is 0. Limits on interim responses and timeouts are up to the
// caller, too. So is the closing of connections: after any error, after a response framed [UntilClose], and after
// a body that was not read to its end.
package http1
