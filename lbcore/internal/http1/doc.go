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
// All slices point into the caller's buffer, or into a copy if something was repaired or escaped. A head may arrive in
// pieces of any size, and the caller may move its buffer between calls. Neither changes the result or the amount of
// work.
//
// # Promises
//
//   - A request that two parsers could read differently is refused, never repaired: both or repeated
//     Content-Length and Transfer-Encoding, codings other than a lone chunked, bare CR or LF, folded lines,
//     control bytes, white space before a colon, a missing, repeated or odd Host, names that differ from
//     Content-Length or Transfer-Encoding only in punctuation.
//   - The same holds for a response. The exceptions are things that apps often do, and that RFC 9112 allows to
//     accept: LF alone as line end, the same Content-Length twice, spaces after a chunk's size, and chunks
//     although there is a Content-Length or the version is 1.0. The chunked framing is then used, and the
//     connection is not used again. An untidy head with only one meaning is repaired: see repair.go.
//   - Messages are always sent on as HTTP/1.1 in origin-form, with framing fields of our own. Hop-by-hop
//     fields and those that Connection names are left out, and so are trailers unless the caller asks for them.
//     Connection cannot remove Host, framing, or X-Forwarded-*.
//   - A client that is not trusted cannot say anything about itself through Forwarded or X-Forwarded-*.
//     Other spellings of known names, such as X_Forwarded_For or X.Real.IP, are dropped from every request.
//   - Every refusal has a status for the client and a stable name: see [Error]. Every error of a backend is a
//     502.
//   - Everything is bounded: see [Limits] for heads; 256 bytes of extensions per chunk; 8 KiB of trailers.
//
// # Where it is stricter than the RFCs, and where not
//
// The RFCs let a recipient accept or repair some things that this package refuses. In any message, it refuses empty
// elements in Transfer-Encoding. In a request, it also refuses a repeated Content-Length with the same value, and LF
// alone as a line end. A host must be an IP address, or consist of letters, digits, ".", "-" and "_". A target must not
// contain "#". Its path must not contain "\" or "%00", since servers disagree about them. A request with a minor
// version above 1 gets 505.
//
// Bytes above 0x7f are accepted: in a field value they are passed on as they are, and in a target they are escaped. An
// empty Expect is accepted too, and so is a status line without the space after its code. A request with an unknown
// transfer coding gets 501 even if chunked does not follow, although RFC 9112, 6.3 asks for 400 in that case.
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
