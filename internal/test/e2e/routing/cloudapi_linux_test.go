package routing

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// cloudAPI stands in for the APIs of four clouds, as far as their documents describe the move of a floating address. It
// has one such address. Each answer is slow.
type cloudAPI struct {
	url   string
	route func(id string) // makes the network deliver to the machine with that id

	mu      sync.Mutex // protects what follows
	holder  string     // id of the machine
	moving  bool       // an action of DigitalOcean or Hetzner is under way
	limited int        // so many further calls are over the rate limit
	moves   sync.WaitGroup
}

const (
	cloudSecret = "s3cret0123456789012345678901234567890123456789012345678901234567" // Hetzner's have 64 characters
	floatingIP  = "203.0.113.10"
	cloudDelay  = 150 * time.Millisecond
)

type object = map[string]any

func replyJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

// limit makes the next calls fail for the rate limit.
func (c *cloudAPI) limit(calls int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limited = calls
}

func (c *cloudAPI) assign(id string) {
	c.route(id)
	c.holder, c.moving = id, false
}

// assignSoon starts an action that ends after the response.
func (c *cloudAPI) assignSoon(id string) {
	c.moving = true
	c.moves.Go(func() {
		time.Sleep(4 * cloudDelay)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.assign(id)
	})
}

// guarded answers slowly, and refuses calls over the limit and calls without the secret, each in the cloud's own form.
func (c *cloudAPI) guarded(next http.Handler, known func(*http.Request) bool, refuse func(w http.ResponseWriter, status int)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(cloudDelay)
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case !known(r):
			refuse(w, http.StatusUnauthorized)
		case c.limited > 0:
			c.limited--
			w.Header().Set("Retry-After", "1")
			refuse(w, http.StatusTooManyRequests)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func hasBearer(r *http.Request) bool { return r.Header.Get("Authorization") == "Bearer "+cloudSecret }

// holderNumber returns the holder's id as a number, or nil.
func (c *cloudAPI) holderNumber() any {
	if n, err := strconv.Atoi(c.holder); err == nil {
		return n
	}
	return nil
}

func (c *cloudAPI) digitalOcean() http.Handler {
	refuse := func(w http.ResponseWriter, status int) {
		replyJSON(w, status, map[int]object{
			401: {"id": "unauthorized", "message": "Unable to authenticate you."},
			422: {"id": "unprocessable_entity", "message": "The reserved IP has a pending event, or is assigned to this Droplet."},
			429: {"id": "too_many_requests", "message": "API rate limit exceeded."},
		}[status])
	}
	region := object{"slug": "fra1"}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v2/reserved_ips/"+floatingIP, func(w http.ResponseWriter, _ *http.Request) {
		ip := object{"ip": floatingIP, "region": region, "locked": c.moving, "droplet": nil}
		if c.holder != "" {
			ip["droplet"] = object{"id": c.holderNumber(), "name": "droplet"}
		}
		replyJSON(w, 200, object{"reserved_ip": ip})
	})
	mux.HandleFunc("POST /v2/reserved_ips/"+floatingIP+"/actions", func(w http.ResponseWriter, r *http.Request) {
		var a struct {
			Type    string
			Droplet json.Number `json:"droplet_id"`
		}
		if json.NewDecoder(r.Body).Decode(&a) != nil || a.Type != "assign" || c.moving || a.Droplet.String() == c.holder {
			refuse(w, 422)
			return
		}
		c.assignSoon(a.Droplet.String())
		replyJSON(w, 201, object{"action": object{"id": 1, "status": "in-progress", "type": "assign_ip", "started_at": time.Now(), "region": region}})
	})
	return c.guarded(mux, hasBearer, refuse)
}

func (c *cloudAPI) hetzner() http.Handler {
	refuse := func(w http.ResponseWriter, status int) {
		code := map[int]string{401: "unauthorized", 422: "floating_ip_assigned", 423: "locked", 429: "rate_limit_exceeded"}[status]
		replyJSON(w, status, object{"error": object{"code": code, "message": "refused"}})
	}
	action := func() object {
		if c.moving {
			return object{"id": 1, "command": "assign_floating_ip", "status": "running", "progress": 0}
		}
		return object{"id": 1, "command": "assign_floating_ip", "status": "success", "progress": 100}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/floating_ips/4711", func(w http.ResponseWriter, _ *http.Request) {
		replyJSON(w, 200, object{"floating_ip": object{"id": 4711, "ip": floatingIP, "type": "ipv4", "server": c.holderNumber(), "home_location": object{"name": "fsn1"}}})
	})
	mux.HandleFunc("GET /v1/servers/{id}", func(w http.ResponseWriter, r *http.Request) {
		replyJSON(w, 200, object{"server": object{"id": json.Number(r.PathValue("id")), "name": "server", "status": "running"}})
	})
	mux.HandleFunc("POST /v1/floating_ips/4711/actions/assign", func(w http.ResponseWriter, r *http.Request) {
		var a struct{ Server json.Number }
		switch err := json.NewDecoder(r.Body).Decode(&a); {
		case err != nil || a.Server.String() == c.holder:
			refuse(w, 422)
		case c.moving:
			refuse(w, 423)
		default:
			c.assignSoon(a.Server.String())
			replyJSON(w, 201, object{"action": action()})
		}
	})
	mux.HandleFunc("GET /v1/actions/1", func(w http.ResponseWriter, _ *http.Request) { replyJSON(w, 200, object{"action": action()}) })
	mux.HandleFunc("GET /v1/actions", func(w http.ResponseWriter, _ *http.Request) { replyJSON(w, 200, object{"actions": []object{action()}}) })
	return c.guarded(mux, hasBearer, refuse)
}

func (c *cloudAPI) aws() http.Handler {
	fail := func(w http.ResponseWriter, status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Response><Errors><Error><Code>%s</Code><Message>refused</Message></Error></Errors><RequestID>1</RequestID></Response>", code)
	}
	associate := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.FormValue("Action") != "AssociateAddress" || r.FormValue("AllocationId") != "eipalloc-4711":
			fail(w, 400, "InvalidAllocationID.NotFound")
		case c.holder != "" && r.FormValue("AllowReassociation") != "true":
			fail(w, 400, "Resource.AlreadyAssociated")
		default:
			c.assign(r.FormValue("NetworkInterfaceId"))
			_, _ = io.WriteString(w, "<AssociateAddressResponse><return>true</return><associationId>eipassoc-1</associationId></AssociateAddressResponse>")
		}
	})
	// The signature is not checked, only whose it claims to be.
	known := func(r *http.Request) bool {
		return strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential="+cloudSecret+"/")
	}
	return c.guarded(associate, known, func(w http.ResponseWriter, status int) {
		if status == http.StatusUnauthorized {
			fail(w, status, "AuthFailure")
		} else {
			fail(w, 503, "RequestLimitExceeded")
		}
	})
}

// openStack is Keystone and Neutron.
func (c *cloudAPI) openStack() http.Handler {
	refuse := func(w http.ResponseWriter, status int) {
		replyJSON(w, status, object{"error": object{"code": status, "title": http.StatusText(status), "message": http.StatusText(status)}})
	}
	address := func(w http.ResponseWriter, _ *http.Request) {
		replyJSON(w, 200, object{"floatingip": object{"id": "fip-4711", "floating_ip_address": floatingIP, "port_id": c.holder}})
	}
	neutron := http.NewServeMux()
	neutron.HandleFunc("GET /v2.0/floatingips/fip-4711", address)
	neutron.HandleFunc("GET /v2.0/ports/{id}", func(w http.ResponseWriter, r *http.Request) {
		replyJSON(w, 200, object{"port": object{"id": r.PathValue("id")}})
	})
	neutron.HandleFunc("PUT /v2.0/floatingips/fip-4711", func(w http.ResponseWriter, r *http.Request) {
		var update struct {
			FloatingIP struct {
				Port string `json:"port_id"`
			}
		}
		if json.NewDecoder(r.Body).Decode(&update) != nil {
			refuse(w, 400)
			return
		}
		c.assign(update.FloatingIP.Port)
		address(w, r)
	})
	mux := http.NewServeMux()
	mux.Handle("/v2.0/", c.guarded(neutron, func(r *http.Request) bool { return r.Header.Get("X-Auth-Token") == "token" }, refuse))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		replyJSON(w, 200, object{"versions": []object{{"id": "v2.0", "status": "CURRENT", "links": []object{{"rel": "self", "href": c.url + "/v2.0/"}}}}})
	})
	mux.HandleFunc("POST /v3/auth/tokens", func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), cloudSecret) {
			refuse(w, 401)
			return
		}
		w.Header().Set("X-Subject-Token", "token")
		replyJSON(w, 201, object{"token": object{
			"expires_at": time.Now().Add(time.Hour).UTC(), "methods": []string{"application_credential"}, "user": object{"id": "u"}, "project": object{"id": "p"},
			"catalog": []object{{"type": "network", "name": "neutron", "endpoints": []object{{"interface": "public", "url": c.url}}}},
		}})
	})
	return mux
}
