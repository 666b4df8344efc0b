package web

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"mime"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"
)

// tokenHeader carries the admin token. A page from another site cannot set this header: the browser would first ask
// this server for permission, which it never gives.
const tokenHeader = "Tandem-Token"

const (
	maxCommandBytes = 4 << 10 // bytes of a command
	commandTimeout  = 30 * time.Second
	// wrongEvery is the shortest time between two log lines about wrong tokens.
	wrongEvery = 10 * time.Second
)

// Commands from the page.
const (
	DoNothing  = "nothing" // only checks the token
	DoDrain    = "drain"   // this and the next four: for a backend
	DoMaint    = "maint"
	DoReady    = "ready"
	DoWeight   = "weight"
	DoDismiss  = "dismiss"
	DoHandover = "handover"
	DoMaintOn  = "maint on" // this and the next one: for a balancer
	DoMaintOff = "maint off"
)

// Command is a command from the page.
type Command struct {
	Do      string `json:"do"`
	Backend string `json:"backend,omitempty"` // POOL/NAME
	Weight  int    `json:"weight,omitempty"`  // 1 to 256; 0: the configured weight
	Group   string `json:"group,omitempty"`   // for a handover; "": all groups
	To      string `json:"to,omitempty"`      // a balancer. For a handover, "" is the best one; for maintenance, "" is the one that serves the page
}

// Admin lets clients with a token send commands.
type Admin struct {
	// Tokens returns the SHA-256 of each valid token. If there is none, the page is read-only.
	Tokens func() [][]byte
	// Run runs a command and returns what was done. who is the origin of the command. An error is shown to the user
	// unchanged.
	Run func(ctx context.Context, who string, o Command) (string, error)
	Log *slog.Logger
}

// adminHandler handles the commands that the page sends.
type adminHandler struct {
	Admin
	foreign *http.CrossOriginProtection

	mu     sync.Mutex // protects what follows
	wrong  int        // wrong tokens since the last log line
	logged time.Time
}

func newAdminHandler(a Admin) *adminHandler {
	return &adminHandler{Admin: a, foreign: http.NewCrossOriginProtection()}
}

func (h *adminHandler) enabled() bool { return h.Tokens != nil && len(h.Tokens()) > 0 }

// state tells the page whether commands are possible, so that it can ask for a token.
func (h *adminHandler) state(w http.ResponseWriter, _ *http.Request) {
	respond(w, http.StatusOK, map[string]bool{"admin": h.enabled()})
}

// command handles one command. It refuses requests from other sites or without the token before it reads their body.
func (h *adminHandler) command(w http.ResponseWriter, r *http.Request) {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case !h.enabled():
		refuse(w, http.StatusForbidden, "this page is read-only; [control] admin_token_file enables its commands")
		return
	case h.foreign.Check(r) != nil:
		refuse(w, http.StatusForbidden, "commands are accepted only from this page")
		return
	case kind != "application/json":
		refuse(w, http.StatusUnsupportedMediaType, "orders are JSON")
		return
	case !h.validToken(r.Header.Get(tokenHeader)):
		h.logWrongToken(r.RemoteAddr)
		refuse(w, http.StatusUnauthorized, "this is not the admin token")
		return
	}
	o, err := readCommand(http.MaxBytesReader(w, r.Body, maxCommandBytes))
	if err != nil {
		refuse(w, http.StatusBadRequest, err.Error())
		return
	}
	done := ""
	if o.Do != DoNothing {
		ctx, cancel := context.WithTimeout(r.Context(), commandTimeout)
		defer cancel()
		if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(commandTimeout + writeTimeout)); err != nil {
			refuse(w, http.StatusInternalServerError, err.Error())
			return
		}
		if done, err = h.Run(ctx, "status page, from "+host(r.RemoteAddr), o); err != nil {
			refuse(w, http.StatusConflict, err.Error())
			return
		}
	}
	respond(w, http.StatusOK, map[string]string{"message": done})
}

// validToken reports whether a token is valid. Its duration does not reveal how much of the token is right.
func (h *adminHandler) validToken(token string) bool {
	key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(token))
	sum := sha256.Sum256(key)
	known := 0
	for _, t := range h.Tokens() {
		known |= subtle.ConstantTimeCompare(t, sum[:])
	}
	return known == 1 && err == nil && len(key) > 0
}

// logWrongToken logs wrong tokens, but not each one.
func (h *adminHandler) logWrongToken(from string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.wrong++
	if now := time.Now(); now.Sub(h.logged) >= wrongEvery {
		h.Log.Warn("a request to the status page came with a wrong token", "from", from, "times", h.wrong)
		h.wrong, h.logged = 0, now
	}
}

var errCommand = errors.New("this is not a command: want do, and a backend, weight, group or to where it needs one")

func readCommand(r io.Reader) (o Command, err error) {
	dec := json.NewDecoder(r)
	dec.DisallowUnknownFields()
	if dec.Decode(&o) != nil || dec.Decode(new(struct{})) != io.EOF {
		return o, errCommand
	}
	switch o.Do {
	case DoNothing, DoHandover, DoMaintOn, DoMaintOff:
		if o.Backend != "" {
			return o, errCommand
		}
	case DoDrain, DoMaint, DoReady, DoWeight, DoDismiss:
		if o.Backend == "" {
			return o, errCommand
		}
	default:
		return o, errCommand
	}
	return o, nil
}

func host(addr string) string {
	h, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	return h
}

func refuse(w http.ResponseWriter, status int, why string) {
	respond(w, status, map[string]string{"error": why})
}

func respond(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(v) // an error means that the browser went away
}
