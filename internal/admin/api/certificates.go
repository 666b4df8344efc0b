package api

import (
	"context"
	"net/http"
)

// RetryCertificates has failed orders of certificates repeated now. It does not wait for their result.
func (c *Client) RetryCertificates(ctx context.Context) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/certificates/retry", &d)
}
