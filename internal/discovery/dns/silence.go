package dns

import (
	"sync"

	"github.com/miekg/dns"
)

// maxSilences bounds the memory for names that come and go.
const maxSilences = 1 << 16

// silent is shared by all lookups, so that each profits from what the others have learned.
var silent = silences{known: map[silence]bool{}}

// silences remembers which questions the servers have left unanswered, and which they have answered in time.
type silences struct {
	mu    sync.Mutex
	known map[silence]bool
}

// silence names a server and a question. Some servers ignore only the questions for AAAA, or those for one zone.
type silence struct {
	server string
	kind   uint16
	name   string // empty: the latest question of this kind
}

func (s *silences) record(server string, q dns.Question, isSilent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.known) >= maxSilences {
		clear(s.known)
	}
	s.known[silence{server, q.Qtype, q.Name}] = isSilent
	s.known[silence{server, q.Qtype, ""}] = isSilent
}

// about reports whether a server has ignored its latest question, and has not answered this one when it last got it.
func (s *silences) about(server string, q dns.Question) (isSilent, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isSilent, known = s.known[silence{server, q.Qtype, ""}]
	if ignored, asked := s.known[silence{server, q.Qtype, q.Name}]; asked {
		isSilent = isSilent && ignored
	}
	return isSilent, known
}
