package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"
)

func TestASilentTranslatedConnectionIsResetAfterATakeover(t *testing.T) {
	s := newSite(t)
	s.conf = translationConf("", `tunnel_timeout = "4s"`, `backends = ["192.168.42.21:7000"]`)
	web1 := s.serveWho("web1")
	s.startLB(balancers...)
	s.untilTranslates(1, balancers...)
	s.untilBothServe()
	active := s.untilOwnedBy("")
	c := s.openWho("tcp", vip, 1)[0]
	s.untilCopiedFrom(active, other(active))
	s.power(active, false)
	c.SetDeadline(time.Now().Add(patience))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("the client reads %v, want a reset", err)
	}
	s.until("the backend gets a reset, too", func() (bool, string) { return len(web1.resets) > 0, "none" })
}

// Each half has a balancer, a backend and a client. When the halves meet, the clients speak before the tables are merged.
func TestTranslatedConnectionsOfBothHalvesOutliveASplit(t *testing.T) {
	s := newSite(t)
	s.conf = translationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000"]`)
	s.serveWho("web1")
	s.serveWho("web2")
	s.startLB(balancers...)
	s.untilTranslates(2, balancers...)
	s.untilBothServe()
	halves := [2][]string{{"lb1", "web1", "client"}, {"lb2", "web2", "web3"}}
	for _, a := range halves[0] {
		for _, b := range halves[1] {
			s.must(s.hosts[a].CutLink(s.hosts[b]))
		}
	}
	s.untilTranslates(1, balancers...)
	var connections []*whoClient
	for _, half := range halves {
		s.client = s.hosts[half[2]]
		s.until(half[2]+" is served", func() (bool, string) { by, err := s.askWho(7); return by == half[1], fmt.Sprint(by, err) })
		connections = append(connections, s.openWho("tcp", vip, 8)...)
	}
	s.client = s.hosts["client"]
	for _, a := range halves[0] {
		for _, b := range halves[1] {
			s.must(s.hosts[a].HealLink(s.hosts[b]))
		}
	}
	s.until("both balancers have all connections", func() (bool, string) {
		s.checkWho("while the split heals", connections)
		for _, lb := range balancers {
			have := make(map[string]bool)
			for flow := range s.translated(lb) {
				have[flow.Client.String()] = true
			}
			if slices.ContainsFunc(connections, func(c *whoClient) bool { return !have[c.LocalAddr().String()] }) {
				return false, fmt.Sprint(lb, " has ", have)
			}
		}
		return true, ""
	})
	s.untilOwnedBy("")
	s.checkWho("after the split", connections)
}

func TestAStoppingAgentWaitsForTranslatedConnections(t *testing.T) {
	s := newSite(t)
	s.conf = pairConf("") + "[[frontend]]\nlisten = \":7\"\nmode = \"nat\"\npool = \"web\"\n"
	s.startLB("lb1")
	s.startApp("web1")
	s.untilTranslation("lb1", "the app gets connections", func(tr translation) bool { return len(tr.Backends) == 1 })
	s.untilOwnedBy("lb1")
	var c *conn
	s.until("a client connects", func() (bool, string) {
		var err error
		c, err = dialHTTP(s.client, nil, netip.AddrPortFrom(vip, 7))
		return err == nil, fmt.Sprint(err)
	})
	defer c.Close()
	untilCounted := func(state string) {
		t.Helper()
		s.until("tandem backends counts the connection", func() (bool, string) {
			_, err := c.fetch("/")
			s.must(err)
			var list struct {
				Backends []struct {
					State   string
					Current int
				}
			}
			out, err := s.tandem("lb1", "backends", "--json")
			err = errors.Join(err, json.Unmarshal([]byte(out), &list))
			return err == nil && len(list.Backends) == 1 && list.Backends[0].State == state && list.Backends[0].Current == 1, fmt.Sprint(out, err)
		})
	}
	untilCounted("up")
	s.signal("web1", syscall.SIGTERM)
	untilCounted("drain")
	s.untilTranslation("lb1", "the kernel gives it no new connections", func(tr translation) bool { return len(tr.NAT.Accepting) == 0 })
	untilCounted("drain")
	s.must(c.Close())
	s.must(s.ended("web1"))
}
