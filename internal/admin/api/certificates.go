package api

import (
	"context"
	"net/http"
	"net/url"
)

// RetryCertificates has failed orders of certificates repeated now. It does not wait for their result.
func (c *Client) RetryCertificates(ctx context.Context) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/certificates/retry", &d)
}

// ReplaceCertificates has the certificates of these names, or else all, ordered now with new keys. It does not wait for them.
func (c *Client) ReplaceCertificates(ctx context.Context, names []string) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/certificates/replace?"+url.Values{"name": names}.Encode(), &d)
}
