package check

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// dnsResend is how long a UDP query waits for a response before it is sent again, so that one lost packet does not
	// fail the check. TCP does the same with a SYN.
	dnsResend = time.Second
	// maxDNSResponse is how much of a response is read, in bytes. Only its header counts.
	maxDNSResponse = 512
)

var recordTypes = map[string]dnsmessage.Type{
	"A": dnsmessage.TypeA, "AAAA": dnsmessage.TypeAAAA, "CNAME": dnsmessage.TypeCNAME,
	"MX": dnsmessage.TypeMX, "NS": dnsmessage.TypeNS, "PTR": dnsmessage.TypePTR,
	"SOA": dnsmessage.TypeSOA, "SRV": dnsmessage.TypeSRV, "TXT": dnsmessage.TypeTXT,
}

// dnsErrors names response codes as dig does.
var dnsErrors = map[dnsmessage.RCode]string{1: "FORMERR", 2: "SERVFAIL", 3: "NXDOMAIN", 4: "NOTIMP", 5: "REFUSED"}

var errNotDNS = unhealthy("the response does not belong to the DNS query")

func dnsQuery(domain, record string) ([]byte, error) {
	kind, known := recordTypes[record]
	if !known {
		return nil, fmt.Errorf("record type %q: want one of %q", record, slices.Sorted(maps.Keys(recordTypes)))
	}
	name, tooLong := dnsmessage.NewName(strings.TrimSuffix(domain, ".") + ".")
	m := dnsmessage.Message{
		RecursionDesired: true,
		Questions:        []dnsmessage.Question{{Name: name, Type: kind, Class: dnsmessage.ClassINET}},
	}
	query, err := m.Pack()
	if tooLong != nil || err != nil || !visible(domain) {
		return nil, fmt.Errorf("%q is not a domain name", domain)
	}
	return query, nil
}

func (a *Asker) probeDNS(ctx context.Context, c net.Conn, _ string) error {
	query := bytes.Clone(a.query)
	rand.Read(query[:2]) // the query's ID; rand.Read never fails
	exchange := exchangeOnStream
	if _, datagrams := c.(*net.UDPConn); datagrams {
		exchange = exchangeDatagrams
	}
	code, err := exchange(ctx, c, query)
	if err != nil || code == dnsmessage.RCodeSuccess {
		return err
	}
	return unhealthy("the query for %s %s got %s", a.q.Domain, a.q.Record, cmp.Or(dnsErrors[code], fmt.Sprintf("the error %d", code)))
}

// exchangeDatagrams sends a query by UDP, and waits for the response. Without a response nothing shows that the server
// is there, so that failure counts as a failure to connect.
func exchangeDatagrams(ctx context.Context, c net.Conn, query []byte) (dnsmessage.RCode, error) {
	resend := time.AfterFunc(dnsResend, func() { _, _ = c.Write(query) })
	defer resend.Stop()
	if _, err := c.Write(query); err != nil {
		return 0, kindError{fmt.Errorf("cannot send: %w", failureCause(ctx, err)), errNoConnection}
	}
	response := make([]byte, maxDNSResponse)
	for range maxReads {
		n, err := c.Read(response)
		if err != nil {
			return 0, kindError{fmt.Errorf("no answer: %w", failureCause(ctx, err)), errNoConnection}
		}
		if code, err := responseCode(query, response[:n]); err == nil { // other datagrams may be late responses to earlier checks
			return code, nil
		}
	}
	return 0, errNotDNS
}

// exchangeOnStream sends a query on a stream connection, and reads the response. On a stream, each message begins with
// its length (RFC 1035, 4.2.2).
func exchangeOnStream(ctx context.Context, c net.Conn, query []byte) (dnsmessage.RCode, error) {
	length := binary.BigEndian.AppendUint16(nil, uint16(len(query)))
	if _, err := c.Write(slices.Concat(length, query)); err != nil {
		return 0, fmt.Errorf("cannot send: %w", failureCause(ctx, err))
	}
	_, err := io.ReadFull(c, length)
	response := make([]byte, min(binary.BigEndian.Uint16(length), maxDNSResponse))
	if err == nil {
		_, err = io.ReadFull(c, response)
	}
	switch {
	case errors.Is(err, io.EOF):
		return 0, errors.New("no answer: the connection ended")
	case err != nil:
		return 0, fmt.Errorf("no answer: %w", failureCause(ctx, err))
	}
	return responseCode(query, response)
}

func responseCode(query, response []byte) (dnsmessage.RCode, error) {
	h, err := new(dnsmessage.Parser).Start(response)
	if err != nil || !h.Response || h.ID != binary.BigEndian.Uint16(query) {
		return 0, errNotDNS
	}
	return h.RCode, nil
}
