package profile

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"
)

// Route is the pattern for a [Source]. The query has kind, and may have process and seconds.
const Route = "GET /v1/profile"

// Source returns a profile of the process with that name or id. Without one, it chooses.
type Source func(ctx context.Context, process string, r Request) ([]byte, error)

type rootKey struct{}

// WithRoot notes in a connection's context what [IsRoot] has said. Without that, a [Source] serves nobody.
func WithRoot(ctx context.Context, root bool) context.Context {
	return context.WithValue(ctx, rootKey{}, root)
}

// ServeHTTP responds with a profile, or with an error in the JSON of Tandem's sockets.
func (take Source) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	fail := func(status int, err error, remedy string) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(map[string]string{"error": err.Error(), "remedy": remedy})
	}
	if root, _ := req.Context().Value(rootKey{}).(bool); !root {
		fail(http.StatusForbidden, errors.New("only root may take profiles"), "use sudo")
		return
	}
	query := req.URL.Query()
	r := Request{Kind(query.Get("kind")), DefaultSeconds}
	if query.Has("seconds") {
		r.Seconds, _ = strconv.Atoi(query.Get("seconds")) // Validate refuses what an error leaves
	}
	if err := r.Validate(); err != nil {
		fail(http.StatusBadRequest, err, "see 'tandem profile --help'")
		return
	}
	ctx, cancel := context.WithTimeout(req.Context(), r.Timeout())
	defer cancel()
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(2 * r.Timeout())) // the server's own may be shorter than a profile
	data, err := take(ctx, query.Get("process"), r)
	if err != nil {
		fail(http.StatusConflict, err, "")
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Write(data)
}
