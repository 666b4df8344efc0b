package lbcore

import (
	"strconv"
	"testing"
	"time"
)

func TestManySubjectsDoNotFloodTheLogAndEveryLineIsCounted(t *testing.T) {
	var l logLimiter
	const periods, perSecond = 3, 100
	logged, counted := 0, 0
	for now := time.Duration(0); now < periods*logPeriod; now += time.Second {
		for i := range perSecond {
			if unlogged, ok := l.admit(strconv.Itoa(i+int(now.Seconds())%7), now); ok {
				logged, counted = logged+1, counted+1+unlogged
			}
		}
	}
	unlogged, ok := l.admit("another", (periods+1)*logPeriod)
	if !ok || logged != periods*maxLogSubjects || counted+unlogged != periods*60*perSecond {
		t.Errorf("%d lines stand for %d; a later subject is admitted: %v", logged, counted+unlogged, ok)
	}
}
