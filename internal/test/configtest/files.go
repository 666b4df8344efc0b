package configtest

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"math/big"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
)

// Reference has every key.
var Reference = config.Reference

// Sparse has most kinds of table with as few keys as they need.
const Sparse = `
[cluster]
balancer_key_file = "balancer.key"
apply = true
[[vip]]
address = "192.168.42.42"
[[vip]]
address = "192.168.42.43"
[[frontend]]
listen = ":8080"
pool = "web"
rule = [{ name = "api", path_prefix = ["/api"], pool = "secure" }]
filter = [{ name = "mark", set_response_headers = ["X-Mark: 1"] }]
[[frontend]]
listen = ":8443"
pool = "web"
tls = { certificates = ["www.example.com.pem"] }
compression = {}
[[frontend]]
listen = ":5432"
mode = "tcp"
pool = "db"
[[frontend]]
listen = ":53"
mode = "udp"
pool = "dns"
[[frontend]]
listen = ":53"
mode = "tcp"
pool = "dns"
[pool.dns]
[pool.web]
backends = ["192.168.42.21:3000"]
[pool.secure]
tls = {}
check = { http = "/" }
[pool.db]
check = { tls = true }
[node.lb1]
[track.disk]
command = ["/bin/true"]
[[hook]]
events = ["fault"]
command = ["/bin/true"]
`

// Rare has the keys that the reference shows only with their defaults, since they do not go with its other keys.
const Rare = `
[cluster]
gossip = ":7000"
balancer_key_file = "balancer.key"
policy = "safety"
voters = ["judge=192.168.42.13", "lb1=192.168.42.11", "lb2=192.168.42.12"]
[[vip]]
address = "192.168.42.42"
prefix = 24
[[frontend]]
listen = ":80"
redirect = "https"
allow = ["10.0.0.0/8"]
allow_files = ["a.list"]
deny_files = ["b.list"]
connect_from = ["10.0.0.0/8"]
connect_from_files = ["i.list"]
[[frontend]]
listen = ":82"
trusted_files = ["j.list"]
pool = "web"
rule = [{ name = "c", source_files = ["c.list"], not_source_files = ["d.list"] }]
filter = [{ name = "d", source_files = ["e.list"], not_source_files = ["f.list"], allow_files = ["g.list"], deny_files = ["h.list"] }]
[[frontend]]
listen = ":81"
pool = "web"
http2 = { h2c = true }
rule = [{ name = "a", path = ["/a"], pool = "web", add_request_headers = ["A: 1"], add_response_headers = ["B: 1"] }]
filter = [{ name = "b", forward_auth = "web", add_request_headers = ["C: 1"], add_response_headers = ["D: 1"] }]
[[frontend]]
listen = ":443"
mode = "tcp"
pool = "web"
sni_pools = ["www.example.com=web"]
[[frontend]]
listen = ":5432"
mode = "nat"
protocol = "both"
allow = ["0.0.0.0/0", "::/0"]
nat_source = "client"
pool = "db"
[pool.web]
backends = ["web.example.com:80"]
nameservers = ["10.0.0.53"]
check = { http = "/", status = "200" }
[pool.db]
policy = "hash"
hash_strict = true
[auth.staff]
users = ["ann:$2y$05$abcdefghijklmnopqrstuuVYN9tE1nEyMNlrzZ0fl9BfQvC4xVYNy"]
[bgp]
as = 65001
hold_time = "30s"
neighbour = [{ address = "192.168.42.1", as = 65000 }]
[[hook]]
events = ["user"]
command = ["/bin/true"]
format = "serf"
serf_tags = ["role=lb"]
[proxy]
loops = 1
[log]
level = "warn"
`

// Certificate returns a certificate for these names and its key, both as PEM. They depend only on the arguments.
func Certificate(serial int64, until time.Time, names ...string) (cert, key []byte) {
	seed := sha256.Sum256(big.NewInt(serial).Bytes())
	private := ed25519.NewKeyFromSeed(seed[:])
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), DNSNames: names, NotAfter: until}
	der, err := x509.CreateCertificate(nil, template, template, private.Public(), private)
	must(err)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	must(err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

// Contents returns what a file with this name could hold. Each edition is another one.
func Contents(name string, edition int64) []byte {
	if strings.HasSuffix(name, ".pem") {
		pair, known := pairs.Load(edition)
		if !known {
			cert, key := Certificate(edition, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC), "www.example.com")
			pair, _ = pairs.LoadOrStore(edition, string(cert)+string(key))
		}
		return []byte(pair.(string))
	}
	sum := sha256.Sum256(append(big.NewInt(edition).Bytes(), name...))
	line := base64.StdEncoding.EncodeToString(sum[:24]) + "\n"
	switch {
	case strings.HasSuffix(name, ".headers"):
		line = "Authorization: " + line
	case strings.HasSuffix(name, ".list"):
		line = netip.AddrFrom4([4]byte(sum[:])).String()
	case name == "eab.key":
		line = base64.RawURLEncoding.EncodeToString(sum[:24])
	}
	return []byte(line)
}

var pairs sync.Map // of certificate and key, by edition

// Load checks a configuration for the balancer lb1. The files that it names are there, in their first edition, but for
// those that are listed as changed, which are in their second.
func Load(text string, changed ...string) (*config.Config, error) {
	var files []string
	cfg, err := config.Parse("tandem.toml", []byte(text), func(name string) ([]byte, error) {
		if files = append(files, name); slices.Contains(changed, name) {
			return Contents(name, 2), nil
		}
		return Contents(name, 1), nil
	})
	if err != nil {
		return nil, err
	}
	cfg.Files = files
	return cfg, cfg.Apply(config.Overrides{Name: "lb1"})
}

// SameSettings says whether the processes of a balancer get the same from two configurations.
func SameSettings(a, b *config.Config) bool {
	x, y := reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem()
	for f := range x.Type().Fields() {
		switch {
		case !f.IsExported(), f.Name == "Warnings", f.Name == "Files", f.Name == "Nodes":
		case !reflect.DeepEqual(x.FieldByIndex(f.Index).Interface(), y.FieldByIndex(f.Index).Interface()):
			return false
		}
	}
	return true
}
