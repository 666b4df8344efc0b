package main

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit"
)

func TestThePeersAreConfiguredAsTheirDocumentsShow(t *testing.T) {
	for i, p := range balancers {
		golden(t, "haproxy-"+p.name+".cfg", haproxyConf(i))
		for _, s := range settings {
			golden(t, s.name+"-"+p.name+".conf", kit.KeepalivedConf(i, s.advert, s.realTime))
		}
	}
}
