package http1

import (
	"bytes"
	"slices"
)

// documentTypes are the usual media types of pages and exports. Cameras and radios use none of them.
var documentTypes = []string{
	"text/html", "text/css", "text/csv", "text/javascript", "text/xml",
	"application/javascript", "application/json", "application/pdf", "application/xml", "application/zip",
}

// IsDocument reports whether the head announces a page or a file, as opposed to what may be a live stream.
func (r *Response) IsDocument() bool {
	mediaType := withoutParameters(r.Get("content-type"))
	return slices.ContainsFunc(documentTypes, func(t string) bool { return bytes.EqualFold(mediaType, []byte(t)) }) ||
		equalFold(withoutParameters(r.Get("content-disposition")), "attachment")
}

func withoutParameters(value []byte) []byte {
	value, _, _ = bytes.Cut(value, []byte(";"))
	return bytes.TrimSpace(value)
}
