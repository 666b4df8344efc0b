package lbcore

import (
	"maps"
	"sync"
	"time"
)

// A logLimiter admits one line per subject in each logPeriod. It tracks at most maxLogSubjects subjects at a time, and
// suppresses the lines of any others.
const (
	logPeriod      = time.Minute
	maxLogSubjects = 20
)

// logLimiter bounds the rate of a kind of log line, so that a frequent subject neither floods the log nor hides a
// rare one. The zero value is ready, and any goroutine may use it.
type logLimiter struct {
	mu       sync.Mutex
	subjects map[string]logSubject
	unnamed  int // the number of suppressed lines whose subject is not in subjects
}

type logSubject struct {
	loggedAt time.Duration
	unlogged int
}

// admit reports whether a line about subject may be logged now. If so, unlogged is the number of suppressed lines that
// this line should report: those of its own subject, and those counted in l.unnamed.
func (l *logLimiter) admit(subject string, now time.Duration) (unlogged int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s, known := l.subjects[subject]
	switch {
	case known && now-s.loggedAt < logPeriod:
		s.unlogged++
		l.subjects[subject] = s
		return 0, false
	case !known && !l.makeRoom(now):
		l.unnamed++
		return 0, false
	}
	l.subjects[subject] = logSubject{loggedAt: now}
	unlogged, l.unnamed = s.unlogged+l.unnamed, 0
	return unlogged, true
}

// makeRoom reports whether another subject can be remembered.
func (l *logLimiter) makeRoom(now time.Duration) bool {
	if l.subjects == nil {
		l.subjects = map[string]logSubject{}
	}
	if len(l.subjects) == maxLogSubjects {
		maps.DeleteFunc(l.subjects, func(_ string, s logSubject) bool {
			expired := now-s.loggedAt >= logPeriod
			if expired {
				l.unnamed += s.unlogged
			}
			return expired
		})
	}
	return len(l.subjects) < maxLogSubjects
}

// withUnlogged adds the count of lines that were left out to the attributes of the next one.
func withUnlogged(attrs []any, n int) []any {
	if n == 0 {
		return attrs
	}
	return append(attrs, "not_logged", n)
}
