package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/mholt/acmez/v3/acme"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

const (
	// requestLimit bounds one request to an authority, and pollLimit the wait for its decision.
	requestLimit = 30 * time.Second
	pollLimit    = 3 * time.Minute
	// longestPoll bounds the pause between two polls, whatever the authority asks for. ZeroSSL asks for a day.
	longestPoll = 15 * time.Second
	// dnsLimit bounds a call of the program that writes DNS records, which waits until the records can be seen.
	dnsLimit = 10 * time.Minute
	maxError = 500 // bytes of an error that are kept
	// maxResponse bounds the body of a response from an authority, in bytes. A chain of certificates has a few thousand.
	maxResponse = 1 << 20
	// renewalInfoInterval is how often an authority is asked when to renew, if it names no time for that.
	renewalInfoInterval = 6 * time.Hour
)

// orderer orders from one authority. When the keeper's settings change, a new orderer replaces it.
type orderer struct {
	cfg        *ipc.Certify
	client     *acme.Client
	retryAfter *retryAfter
	store      storage
	pause      func(failures int) time.Duration
	run        func(ctx context.Context, args ...string) error // the program that writes DNS records

	mu      sync.Mutex
	account *acme.Account // nil until it is known
}

// storage gives the orderer access to the store. change returns when this balancer and the others that can be
// reached know of the change, and the proxies show its proofs.
type storage interface {
	entry(name string) Entry
	account(authority string) Account
	change(ctx context.Context, f func(*CertStore)) error
}

func newOrderer(cfg *ipc.Certify, b storage, pause func(failures int) time.Duration) (*orderer, error) {
	roots, err := rootsFor(cfg.CAs, certchain.SystemRoots)
	if err != nil {
		return nil, err
	}
	tr := http.DefaultTransport.(*http.Transport).Clone()
	tr.TLSClientConfig = &tls.Config{RootCAs: roots}
	o := &orderer{cfg: cfg, store: b, pause: pause, retryAfter: &retryAfter{next: tr, longestPoll: longestPoll}}
	o.client = &acme.Client{
		Directory: cfg.Authority, UserAgent: "tandem", PollInterval: time.Second, PollTimeout: pollLimit,
		HTTPClient: &http.Client{Transport: o.retryAfter, Timeout: requestLimit},
	}
	o.run = func(ctx context.Context, args ...string) error {
		ctx, cancel := context.WithTimeout(ctx, dnsLimit)
		defer cancel()
		cmd := exec.CommandContext(ctx, cfg.DNS[0], append(slices.Clone(cfg.DNS[1:]), args...)...)
		cmd.WaitDelay = time.Second
		if out, err := cmd.CombinedOutput(); err != nil {
			text := strings.TrimSpace(string(out[:min(len(out), 500)]))
			return fmt.Errorf("%s %s: %w: %s", cfg.DNS[0], args[0], err, text)
		}
		return nil
	}
	return o, nil
}

// rootsFor returns the CAs that may sign an authority's own certificate.
func rootsFor(own []byte, system func() *x509.CertPool) (*x509.CertPool, error) {
	if len(own) == 0 {
		return certchain.PublicRoots(system()), nil
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(own) {
		return nil, errors.New("no certificate of the authority can be read")
	}
	return pool, nil
}

// retryAfter notes when an overloaded authority wants to be asked again. It also bounds the pause between two polls, for
// which the client would sleep beyond its own time limit.
type retryAfter struct {
	next        http.RoundTripper
	longestPoll time.Duration

	mu    sync.Mutex
	until time.Time
}

// RoundTrip implements http.RoundTripper.
func (l *retryAfter) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	value := resp.Header.Get("Retry-After")
	at, err := http.ParseTime(value)
	if seconds, bad := strconv.Atoi(value); bad == nil {
		at, err = time.Now().Add(time.Duration(min(seconds, 7*24*3600))*time.Second), nil
	}
	overloaded := resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable
	if overloaded && err == nil {
		l.mu.Lock()
		l.until = at
		l.mu.Unlock()
	}
	if value != "" && r.Method == http.MethodPost { // the response to a GET says when to ask for the time of renewal again
		pause := min(max(time.Until(at).Round(time.Second), time.Second), l.longestPoll)
		resp.Header.Set("Retry-After", strconv.Itoa(int(pause.Seconds())))
	}
	return resp, nil
}

// take returns that time, but only once. It returns zero if the authority has named none.
func (l *retryAfter) take() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.until
	l.until = time.Time{}
	return at
}

// plan changes what is planned for a name.
func (o *orderer) plan(ctx context.Context, name string, f func(*Plan)) error {
	return o.store.change(ctx, func(b *CertStore) {
		e := b.Names[name]
		number := e.Plan.Number
		if e.Plan.Authority != o.cfg.Authority {
			e.Plan = Plan{Authority: o.cfg.Authority}
		}
		f(&e.Plan)
		e.Plan.Number, e.Plan.By = number+1, o.cfg.Node
		b.Names[name] = e
	})
}

// order gets a certificate for a name, or continues the order of another balancer. After a failure it plans the
// next attempt.
func (o *orderer) order(ctx context.Context, name string) error {
	err := o.obtain(ctx, name)
	if err == nil || ctx.Err() != nil {
		return err // after the end of ctx, another balancer may continue the order
	}
	asked := o.retryAfter.take()
	if limit, ok := errors.AsType[*limitError](err); ok {
		asked = limit.until
	}
	if problemOf(err) != nil {
		o.signOut() // the authority may have lost or closed the account
	}
	return errors.Join(err, o.plan(ctx, name, func(p *Plan) {
		p.Failures++
		p.Error, p.Stage, p.Proofs = shorten(err), o.stageOf(err), nil
		p.Retry = time.Now().Add(o.pause(p.Failures))
		if asked.After(p.Retry) {
			p.Retry = asked
		}
		if problemOf(err) != nil || p.Failures%3 == 0 { // refused, or failed three times: start a new order
			p.Order, p.Key = "", nil
		}
	}))
}

// proofError is a failure while a name is proven.
type proofError struct{ error }

func (e proofError) Unwrap() error { return e.error }

// stageOf says where an order has failed.
func (o *orderer) stageOf(err error) status.OrderStage {
	switch {
	case errors.As(err, new(*url.Error)):
		return status.StageConnect
	case !errors.As(err, new(proofError)):
		return status.StageOrder
	case len(o.cfg.DNS) > 0:
		return status.StageDNS
	}
	return status.StageProof
}

// problemOf returns the problem that an authority has reported; nil if err is another error.
func problemOf(err error) *acme.Problem {
	if value, ok := errors.AsType[acme.Problem](err); ok {
		return &value
	}
	var p *acme.Problem
	errors.As(err, &p)
	return p
}

// shorten turns an error into a short text for people.
func shorten(err error) string {
	text := err.Error()
	if p := problemOf(err); p != nil {
		text = strings.TrimPrefix(p.Type, "urn:ietf:params:acme:error:") + ": " + p.Detail
		for _, s := range p.Subproblems {
			text += "; " + s.Detail
		}
	}
	if p := problemOf(err); p != nil && p.Type == acme.ProblemTypeExternalAccountRequired {
		text = "set eab_key_id and eab_key_file in [acme]: " + text
	}
	text = strings.Map(func(r rune) rune { // the authority's text may be shown in terminals
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
	return strings.ToValidUTF8(text[:min(len(text), maxError)], "")
}

func (o *orderer) obtain(ctx context.Context, name string) error {
	account, err := o.signIn(ctx)
	if err != nil {
		return err
	}
	order, key, err := o.begin(ctx, account, name)
	if err != nil {
		return err
	}
	if order.Status == acme.StatusPending {
		for _, url := range order.Authorizations {
			if err := o.prove(ctx, account, name, url); err != nil {
				return proofError{err}
			}
		}
	}
	if order, err = o.finish(ctx, account, order, name, key); err != nil {
		return err
	}
	chains, err := o.client.GetCertificateChain(ctx, account, order.Certificate)
	if err != nil {
		return err
	}
	if len(chains) == 0 {
		return errors.New("the authority has sent no certificate")
	}
	return o.addCertificate(ctx, name, chains[0].ChainPEM, key)
}

func newKey() (key crypto.Signer, der []byte, err error) {
	if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, nil, err
	}
	der, err = x509.MarshalPKCS8PrivateKey(key)
	return key, der, err
}

func parseKey(der []byte) (crypto.Signer, error) {
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, err
	}
	s, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("a %T cannot sign", key)
	}
	return s, nil
}

// begin returns the order that is under way for a name, or a new one, and the key of its certificate.
func (o *orderer) begin(ctx context.Context, account acme.Account, name string) (acme.Order, crypto.Signer, error) {
	e := o.store.entry(name)
	if p := &e.Plan; p.Order != "" && p.Authority == o.cfg.Authority {
		order, err := o.client.GetOrder(ctx, account, acme.Order{Location: p.Order})
		key, bad := parseKey(p.Key)
		switch {
		case err != nil && problemOf(err) == nil:
			return order, nil, err // the authority cannot be reached
		case err == nil && bad == nil && order.Status != acme.StatusInvalid:
			return order, key, nil
		}
	}
	key, der, err := newKey()
	if err == nil {
		err = o.countOrder(ctx, name)
	}
	if err != nil {
		return acme.Order{}, nil, err
	}
	ask := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: name}}, Profile: o.cfg.Profile}
	if c := e.Certificate; c != nil && c.Authority == o.cfg.Authority {
		if leaf, err := c.leaf(); err == nil && time.Now().Before(leaf.NotAfter) {
			ask.Replaces, _ = acme.ARIUniqueIdentifier(leaf)
		}
	}
	order, err := o.client.NewOrder(ctx, account, ask)
	if p := problemOf(err); ask.Replaces != "" && p != nil && p.Type != acme.ProblemTypeRateLimited {
		ask.Replaces = "" // the certificate was replaced before, or this authority does not support ARI
		order, err = o.client.NewOrder(ctx, account, ask)
	}
	if err != nil {
		return order, nil, err
	}
	return order, key, o.plan(ctx, name, func(p *Plan) { p.Order, p.Key, p.Proofs = order.Location, der, nil })
}

// countOrder stores that an order begins, or refuses it. It does so before the authority is asked, so that an order
// counts even if this process ends in it.
func (o *orderer) countOrder(ctx context.Context, name string) error {
	e, now := o.store.entry(name), time.Now().UTC()
	if err := e.checkLimits(now); err != nil {
		return err
	}
	return o.store.change(ctx, func(b *CertStore) {
		e := b.Names[name]
		e.Orders = e.Orders.with(now)
		b.Names[name] = e
	})
}

// prove proves to the authority that a name is ours.
func (o *orderer) prove(ctx context.Context, account acme.Account, name, url string) error {
	auth, err := o.client.GetAuthorization(ctx, account, url)
	if err != nil || auth.Status == acme.StatusValid {
		return err
	}
	c, err := chooseChallenge(auth.Challenges, o.challengeTypes(o.store.entry(name).Plan.Failures))
	if err != nil {
		return err
	}
	if c.Type == acme.ChallengeTypeDNS01 {
		record := []string{c.DNS01TXTRecordName() + ".", c.DNS01KeyAuthorization()}
		if err := o.run(ctx, "present", record[0], record[1]); err != nil {
			return err
		}
		defer o.run(context.WithoutCancel(ctx), "cleanup", record[0], record[1])
	} else if err := o.plan(ctx, name, func(p *Plan) {
		p.Proofs = []Proof{{Name: name, Token: c.Token, Text: c.KeyAuthorization}}
	}); err != nil {
		return err
	}
	if c.Status == acme.StatusPending {
		if _, err := o.client.InitiateChallenge(ctx, account, c); err != nil {
			return err
		}
	}
	if auth, err = o.client.PollAuthorization(ctx, account, auth); err == nil || auth.Status != acme.StatusPending {
		return err
	}
	for _, tried := range auth.Challenges { // an authority that will try the proof again leaves it undecided (RFC 8555, 8.2)
		if tried.Type == c.Type && tried.Error != nil && tried.Error.Type+tried.Error.Detail != "" {
			return tried.Error
		}
	}
	return fmt.Errorf("the authority has not accepted the proof by %s: %w", c.Type, err)
}

// challengeTypes returns the ways in which a name can be proven, the best first. If there is a program that writes DNS
// records, it is by DNS. Else HTTP and TLS take turns, as far as there are frontends for them, since an authority may reach
// only one of the two.
func (o *orderer) challengeTypes(failures int) []string {
	switch {
	case len(o.cfg.DNS) > 0:
		return []string{acme.ChallengeTypeDNS01}
	case !o.cfg.HTTP:
		return []string{acme.ChallengeTypeTLSALPN01}
	case !o.cfg.TLS:
		return []string{acme.ChallengeTypeHTTP01}
	case failures%2 == 1:
		return []string{acme.ChallengeTypeTLSALPN01, acme.ChallengeTypeHTTP01}
	}
	return []string{acme.ChallengeTypeHTTP01, acme.ChallengeTypeTLSALPN01}
}

// chooseChallenge returns the offered challenge of the first possible type. One that the authority is still working on goes
// before that.
func chooseChallenge(offered []acme.Challenge, possible []string) (acme.Challenge, error) {
	var types []string
	for _, c := range offered {
		if c.Status == acme.StatusProcessing && slices.Contains(possible, c.Type) {
			return c, nil
		}
		types = append(types, c.Type)
	}
	for _, wanted := range possible {
		if i := slices.Index(types, wanted); i >= 0 {
			return offered[i], nil
		}
	}
	return acme.Challenge{}, fmt.Errorf("the authority offers only %s, and this balancer can prove the name only by %s; "+
		"http-01 needs an HTTP frontend on port 80, and dns-01 a program in acme.dns", strings.Join(types, " and "), strings.Join(possible, " or "))
}

// finish asks for the certificate of an order whose names are proven, and waits for it.
func (o *orderer) finish(ctx context.Context, account acme.Account, order acme.Order, name string, key crypto.Signer) (acme.Order, error) {
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
	if err != nil {
		return order, err
	}
	for end := time.Now().Add(pollLimit); ; {
		switch order.Status {
		case acme.StatusValid:
			return order, nil
		case acme.StatusInvalid:
			if order.Error != nil {
				return order, order.Error
			}
			return order, errors.New("the authority has given up the order")
		case acme.StatusReady:
			return o.client.FinalizeOrder(ctx, account, order, csr)
		}
		if time.Now().After(end) {
			return order, fmt.Errorf("the order is still %s after %v", order.Status, pollLimit)
		}
		if order, err = o.client.GetOrder(ctx, account, order); err != nil {
			return order, err
		}
		if order.Status == acme.StatusPending || order.Status == acme.StatusProcessing {
			select {
			case <-ctx.Done():
				return order, ctx.Err()
			case <-time.After(o.client.PollInterval):
			}
		}
	}
}

// addCertificate adds a certificate to the store.
func (o *orderer) addCertificate(ctx context.Context, name string, chain []byte, key crypto.Signer) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	c := &Certificate{Authority: o.cfg.Authority, Chain: chain, Key: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})}
	leaf, err := c.leaf()
	if err != nil {
		return err
	}
	if _, err := tls.X509KeyPair(c.Chain, c.Key); err != nil {
		return fmt.Errorf("the authority's certificate: %w", err)
	}
	c.NotBefore, c.NotAfter = leaf.NotBefore, leaf.NotAfter
	return o.store.change(ctx, func(b *CertStore) {
		e := b.Names[name]
		if old := e.Certificate; old != nil && !c.NotBefore.After(old.rank()) {
			c.Rank = old.rank().Add(time.Second)
		}
		e.Certificate, e.Issued = c, e.Issued.with(time.Now().UTC())
		e.Plan = Plan{Number: e.Plan.Number + 1, By: o.cfg.Node, Authority: o.cfg.Authority}
		if now := time.Now(); c.aged(now) { // by this clock it may be due already, and so would all later ones
			e.Plan.Retry = now.Add(min(24*time.Hour, c.NotAfter.Sub(c.NotBefore)/3))
		}
		b.Names[name] = e
	})
}

func (c *Certificate) leaf() (*x509.Certificate, error) {
	block, _ := pem.Decode(c.Chain)
	if block == nil {
		return nil, errors.New("there is no certificate in what the authority has sent")
	}
	return x509.ParseCertificate(block.Bytes)
}

// fetchRenewalInfo asks the authority when a certificate is to be renewed (RFC 9773).
func (o *orderer) fetchRenewalInfo(ctx context.Context, name string) error {
	e := o.store.entry(name)
	c := e.Certificate
	leaf, err := c.leaf()
	if err != nil {
		return err
	}
	info, err := o.client.GetRenewalInfo(ctx, leaf)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	now := time.Now()
	return o.plan(ctx, name, func(p *Plan) {
		switch {
		case p.Ask.After(e.Plan.Ask): // a new key was asked for meanwhile
			return
		case err != nil && p.Renew.IsZero(): // use the default, which is the same on all balancers
			p.Renew = renewal(c)
		case err != nil: // the time from the last answer stays
		case p.Renew.Before(info.SuggestedWindow.Start) || p.Renew.After(info.SuggestedWindow.End):
			p.Renew = info.SelectedTime
		}
		p.Ask = now.Add(renewalInfoInterval)
		if info.RetryAfter != nil && err == nil {
			p.Ask = now.Add(min(max(info.RetryAfter.Sub(now), time.Minute), 24*time.Hour))
		}
	})
}
