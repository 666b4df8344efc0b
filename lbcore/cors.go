package lbcore

import (
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// corsPolicy is the route.CORS of one entry of FrontendConfig.Filters, prepared as header lines. It is immutable.
type corsPolicy struct {
	*route.CORS
	// actual and preflight are the headers for an allowed origin, in a normal response and in the response to a
	// preflight. The headers that echo a part of the request are added for each request.
	actual, preflight *http1.Fields
}

// withoutCORS removes the headers that let a page of another origin read a response. Otherwise a backend could allow
// more origins than the configuration does.
var withoutCORS, _ = http1.NewEdit(http1.Edit{Remove: []string{"Access-Control-Allow-Origin", "Access-Control-Allow-Credentials"}}, false)

// newCORSPolicy builds the header lines for c, which must have been validated.
func newCORSPolicy(c *route.CORS) *corsPolicy {
	var actual, preflight http1.Edit
	set := func(e *http1.Edit, name string, values ...string) {
		if len(values) > 0 {
			e.Set = append(e.Set, [2]string{"Access-Control-" + name, strings.Join(values, ", ")})
		}
	}
	for _, e := range []*http1.Edit{&actual, &preflight} {
		if c.AllowsAnyOrigin() {
			set(e, "Allow-Origin", "*")
		}
		if c.AllowCredentials {
			set(e, "Allow-Credentials", "true")
		}
	}
	if len(c.ExposeHeaders) > 0 { // Add, not Set: browsers combine our header with the backend's
		actual.Add = [][2]string{{"Access-Control-Expose-Headers", strings.Join(c.ExposeHeaders, ", ")}}
	}
	set(&preflight, "Allow-Methods", c.AllowMethods...)
	set(&preflight, "Allow-Headers", c.AllowHeaders...)
	if c.PreflightMaxAge > 0 {
		set(&preflight, "Max-Age", strconv.Itoa(int(c.PreflightMaxAge/time.Second)))
	}
	preflight.Add = [][2]string{{"Vary", "Origin, Access-Control-Request-Method, Access-Control-Request-Headers"}}
	p := &corsPolicy{CORS: c}
	p.actual, _ = http1.NewEdit(actual, false)
	p.preflight, _ = http1.NewEdit(preflight, false)
	return p
}
