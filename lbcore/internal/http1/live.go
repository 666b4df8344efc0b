package http1

import "bytes"

// A Liveness is what the head of a response tells of when its body is made.
type Liveness uint8

const (
	NotLive   Liveness = iota
	MayBeLive          // video or audio, which may as well be a file that is converted
	Live               // the pictures of a camera, or events
)

// Liveness goes by the media type. A body with a length is not live, and nor is an attachment.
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

// beginsWith ignores the case of letters.
func beginsWith(value []byte, prefix string) bool {
	return len(value) >= len(prefix) && bytes.EqualFold(value[:len(prefix)], []byte(prefix))
}
