package sessions

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// megabyte is what each resting connection carries at each check.
const megabyte = 1 << 20

// Resting are connections that are silent between two checks, without TCP's keepalives. At a check only their servers
// begin to speak, so a balancer that has forgotten one cannot restore it.
type Resting struct {
	clients *Clients
	checks  int
}

// restingCommand prints a megabyte whenever the next of the files check1, check2 … appears.
var restingCommand = fmt.Sprintf(`perl -e '$| = 1; print "alive\n"; for ($n = 1; ; $n++) {
	select undef, undef, undef, 0.1 until -e "check$n"; print "x" x 1023, "\n" for 1 .. %d; print "alive\n" }'`, megabyte/1024)

// OpenResting opens n connections with LISTEN and n with ssh through the VIP. Call Close at the end.
func (s *Servers) OpenResting(ctx context.Context, from *lab.Host, vip netip.Addr, n int) (*Resting, error) {
	c := &Clients{servers: s, host: from, vip: vip}
	ctx, c.stop = context.WithCancel(ctx)
	defer time.AfterFunc(startMax, c.stop).Stop()
	var err error
	for range n {
		err = errors.Join(err, c.listen(ctx, "LISTEN", atEachCheck))
		session := c.add("ssh", atEachCheck)
		begun := session.expect()
		if err = errors.Join(err, c.runSSH(ctx, session, restingCommand)); err == nil && !testenv.Poll(ctx, begun) {
			err = context.Cause(ctx)
		}
	}
	r := &Resting{clients: c}
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("not all sessions have begun: %w\n%s\n%s", err, &c.log, &s.log)
	}
	return r, nil
}

// Check makes the servers send a megabyte on each connection. It returns those that have not arrived within patience as
// lost.
func (r *Resting) Check(ctx context.Context, patience time.Duration) ([]Tally, error) {
	const payload = 4096 // of a notification
	c := r.clients
	arrived := make(map[*session]func() bool)
	for _, s := range c.sessions {
		arrived[s] = s.expectAnswers(map[string]int{"LISTEN": megabyte / payload, "ssh": 1}[s.kind])
	}
	r.checks++
	err := errors.Join(
		os.WriteFile(filepath.Join(c.servers.dir, fmt.Sprint("check", r.checks)), nil, 0o600),
		c.servers.query(ctx, fmt.Sprintf("SELECT pg_notify('%s', lpad(n::text, %d)) FROM generate_series(1, %d) n", atEachCheck, payload, megabyte/payload)))
	if err != nil {
		return nil, err
	}
	c.await(ctx, patience, arrived)
	return c.tally(nil), context.Cause(ctx)
}

// Close ends the connections.
func (r *Resting) Close() {
	r.clients.stop()
	r.clients.tasks.Wait()
}
