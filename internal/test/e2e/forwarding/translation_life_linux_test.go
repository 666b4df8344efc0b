package forwarding

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestASilentTranslatedConnectionIsResetAfterATakeover(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.TranslationConf("", `tunnel_timeout = "4s"`, `backends = ["192.168.42.21:7000"]`)
	web1 := s.ServeWho("web1")
	s.StartLB(rig.Balancers...)
	s.UntilTranslates(1, rig.Balancers...)
	s.UntilBothServe()
	active := s.UntilOwnedBy("")
	c := s.OpenWho("tcp", rig.VIP, 1)[0]
	s.UntilCopiedFrom(active, rig.Other(active))
	s.Power(active, false)
	c.SetDeadline(time.Now().Add(testenv.Patience))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("the client reads %v, want a reset", err)
	}
	s.Until("the backend gets a reset, too", func() (bool, string) { return len(web1.Resets) > 0, "none" })
}

// Each half has a balancer, a backend and a client. When the halves meet, the clients speak before the tables are merged.
func TestTranslatedConnectionsOfBothHalvesOutliveASplit(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.TranslationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000"]`)
	s.ServeWho("web1")
	s.ServeWho("web2")
	s.StartLB(rig.Balancers...)
	s.UntilTranslates(2, rig.Balancers...)
	s.UntilBothServe()
	halves := [2][]string{{"lb1", "web1", "client"}, {"lb2", "web2", "web3"}}
	for _, a := range halves[0] {
		for _, b := range halves[1] {
			s.Must(s.Hosts[a].CutLink(s.Hosts[b]))
		}
	}
	s.UntilTranslates(1, rig.Balancers...)
	var connections []*rig.WhoClient
	for _, half := range halves {
		s.Client = s.Hosts[half[2]]
		s.Until(half[2]+" is served", func() (bool, string) { by, err := s.AskWho(7); return by == half[1], fmt.Sprint(by, err) })
		connections = append(connections, s.OpenWho("tcp", rig.VIP, 8)...)
	}
	s.Client = s.Hosts["client"]
	for _, a := range halves[0] {
		for _, b := range halves[1] {
			s.Must(s.Hosts[a].HealLink(s.Hosts[b]))
		}
	}
	s.Until("both balancers have all connections", func() (bool, string) {
		s.CheckWho("while the split heals", connections)
		for _, lb := range rig.Balancers {
			have := make(map[string]bool)
			for flow := range s.Translated(lb) {
				have[flow.Client.String()] = true
			}
			if slices.ContainsFunc(connections, func(c *rig.WhoClient) bool { return !have[c.LocalAddr().String()] }) {
				return false, fmt.Sprint(lb, " has ", have)
			}
		}
		return true, ""
	})
	s.UntilOwnedBy("")
	s.CheckWho("after the split", connections)
}

func TestAStoppingAgentWaitsForTranslatedConnections(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.PairConf("") + "[[frontend]]\nlisten = \":7\"\npool = \"web\"\n" + rig.Mode("nat")
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilTranslation("lb1", "the app gets connections", func(tr rig.Translation) bool { return len(tr.Backends) == 1 })
	s.UntilOwnedBy("lb1")
	var c *rig.HTTPConn
	s.Until("a client connects", func() (bool, string) {
		var err error
		c, err = rig.DialHTTP(s.Client, nil, netip.AddrPortFrom(rig.VIP, 7))
		return err == nil, fmt.Sprint(err)
	})
	defer c.Close()
	untilCounted := func(state string) {
		t.Helper()
		s.Until("tandem backends counts the connection", func() (bool, string) {
			_, err := c.Fetch("/")
			s.Must(err)
			var list struct {
				Backends []struct {
					State   string
					Current int
				}
			}
			out, err := s.Tandem("lb1", "backends", "--json")
			err = errors.Join(err, json.Unmarshal([]byte(out), &list))
			return err == nil && len(list.Backends) == 1 && list.Backends[0].State == state && list.Backends[0].Current == 1, fmt.Sprint(out, err)
		})
	}
	untilCounted("up")
	s.Signal("web1", syscall.SIGTERM)
	untilCounted("drain")
	s.UntilTranslation("lb1", "the kernel gives it no new connections", func(tr rig.Translation) bool { return len(tr.NAT.Accepting) == 0 })
	untilCounted("drain")
	s.Must(c.Close())
	s.Must(s.Ended("web1"))
}
