package http1

import (
	"bytes"
	"slices"
)

// liveTypes begin the media types of cameras, radios and event streams.
var liveTypes = []string{"multipart/x-mixed-replace", "text/event-stream", "video/", "audio/"}

// IsLive reports whether the head announces a live stream: a body of such a type that has no length, and is no download.
func (r *Response) IsLive() bool {
	if r.ContentLength >= 0 {
		return false
	}
	mediaType := r.Get("content-type")
	streams := slices.ContainsFunc(liveTypes, func(t string) bool { return beginsWith(mediaType, t) })
	return streams && !beginsWith(r.Get("content-disposition"), "attachment")
}

// beginsWith ignores the case of letters.
func beginsWith(value []byte, prefix string) bool {
	return len(value) >= len(prefix) && bytes.EqualFold(value[:len(prefix)], []byte(prefix))
}
