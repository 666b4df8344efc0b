package route

import "math/bits"

// A filter that can refuse a client also fits other spellings of its paths, and the requests that a rule rewrites to them.
// Such a request may be for another page: /Static/me need not be a file in /static. So it gets only the filter's protection,
// and not, for example, its Cache-Control. This is called a widened match.

// Protection returns the part of f that applies to a widened match. That is what can refuse the client, and the changes of
// the request's headers, on which the app may rely to know who the client is.
func (f Filter) Protection() Filter {
	f.SetResponse, f.AddResponse, f.RemoveResponse = nil, nil, nil
	f.FormatResponse, f.RemoveResponseRegex, f.EditResponse = nil, nil, nil
	f.CORS, f.RequireBackends, f.NoCompression = CORS{}, nil, false
	f.ServerTimeout, f.ClientTimeout = 0, 0
	return f
}

// Widened returns the filters in set of which only the [Filter.Protection] applies, because no reading of the request's path
// fits them exactly. It leaves out filters that have nothing but their protection. set comes from [Filters.Match] and
// [Filters.MatchRewritten].
func (t *Filters) Widened(set uint64, r *Request, s *Scratch) uint64 {
	set &= t.mixed
	if set == 0 || len(r.Path) == 0 || r.Path[0] != '/' {
		return 0
	}
	s.host = plainHost(s.host[:0], r.Host)
	for path := range s.readings(r.Path) {
		for rest := set; rest != 0; rest &= rest - 1 {
			if i := bits.TrailingZeros64(rest); t.rules[i].mismatch(r, s.host, path) == matches {
				set &^= 1 << i
			}
		}
	}
	return set
}
