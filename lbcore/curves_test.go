package lbcore

import (
	"crypto/tls"
	"net"
	"testing"
)

// Go's own order puts P-384 first, which a line in go.mod undoes.
func TestX25519IsPreferredToTheOtherClassicalCurves(t *testing.T) {
	client, server := net.Pipe()
	defer client.Close()
	go tls.Client(client, &tls.Config{ServerName: "a", MaxVersion: tls.VersionTLS12}).Handshake()
	var offered []tls.CurveID
	_ = tls.Server(server, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		offered = hello.SupportedCurves
		return nil, server.Close()
	}}).Handshake() // it fails, since there is no certificate
	if len(offered) == 0 || offered[0] != tls.X25519 {
		t.Errorf("the order is %v", offered)
	}
}
