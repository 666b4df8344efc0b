package http1

import "bytes"

// A Liveness says whether a response's body is a live stream, produced in real time, as far as its head tells.
type Liveness uint8

const (
	NotLive   Liveness = iota
	MayBeLive          // video or audio, which may be live or a file that is converted on the fly
	Live               // a camera's pictures (multipart/x-mixed-replace), or server-sent events
)

// Liveness classifies the response by its media type. A body with a Content-Length is not live, and nor is an
// attachment.
func (r *Response) Liveness() Liveness {
	if r.ContentLength >= 0 {
		return NotLive
	}
	var l Liveness
	switch t := r.Get("content-type"); {
	case beginsWith(t, "multipart/x-mixed-replace"), beginsWith(t, "text/event-stream"):
		l = Live
	case beginsWith(t, "video/"), beginsWith(t, "audio/"):
		l = MayBeLive
	}
	if l == NotLive || beginsWith(r.Get("content-disposition"), "attachment") {
		return NotLive
	}
	return l
}

// beginsWith reports whether value begins with prefix, ignoring case.
func beginsWith(value []byte, prefix string) bool {
	return len(value) >= len(prefix) && bytes.EqualFold(value[:len(prefix)], []byte(prefix))
}
