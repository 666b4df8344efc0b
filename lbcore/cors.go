package lbcore

import (
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// corsPolicy is the route.CORS of an entry, as header lines. It is immutable.
type corsPolicy struct {
	*route.CORS
	actual, preflight *http1.Fields // for an allowed origin, without the lines that repeat a part of the request
}

// withoutCORS removes what would let a page read a response. Otherwise a backend could allow more than the list does.
var withoutCORS, _ = http1.NewEdit(http1.Edit{Remove: []string{"Access-Control-Allow-Origin", "Access-Control-Allow-Credentials"}}, false)

// newCORSPolicy needs a c that has been checked.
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
	if len(c.ExposeHeaders) > 0 { // browsers join this line with the backend's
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
