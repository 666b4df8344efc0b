package manual

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/net/websocket"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var webHosts = []string{"web1", "web2", "web3"}

// serveHTTP serves on a port of a host until the test ends; with a certificate it uses TLS.
func (r *reader) serveHTTP(host string, port uint16, h http.HandlerFunc, certificates ...tls.Certificate) {
	r.T.Helper()
	l, err := r.Hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), port))
	r.Must(err)
	if certificates != nil {
		l = tls.NewListener(l, &tls.Config{Certificates: certificates})
	}
	server := &http.Server{Handler: h, ErrorLog: log.New(io.Discard, "", 0)}
	go server.Serve(l)
	r.T.Cleanup(func() { server.Close() })
}

// webApps starts apps that respond with the name of their host. /headers shows the request's headers, /events is an
// endless event stream, and /ws is a WebSocket that echoes.
func (r *reader) webApps() {
	for _, host := range webHosts {
		r.serveHTTP(host, 3000, func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Server", "app/1.0")
			w.Header().Set("X-Powered-By", "Go")
			switch req.URL.Path {
			case "/headers":
				_ = req.Header.Write(w)
			case "/static/missing":
				w.WriteHeader(http.StatusNotFound)
			case "/static/broken":
				w.WriteHeader(http.StatusInternalServerError)
			case "/ws":
				websocket.Handler(func(ws *websocket.Conn) { _, _ = io.Copy(ws, ws) }).ServeHTTP(w, req)
			case "/events":
				w.Header().Set("Content-Type", "text/event-stream")
				// It is so slow that a proxy which waits for a full buffer would fail the test.
				for n := 1; http.NewResponseController(w).Flush() == nil && req.Context().Err() == nil; n++ {
					time.Sleep(200 * time.Millisecond)
					fmt.Fprintf(w, "data: %d\n\n", n)
				}
			default:
				fmt.Fprintln(w, host)
			}
		})
	}
}

// signInService stands for oauth2-proxy. The cookie "session" holds the name of a user who has signed in.
func (r *reader) signInService() {
	r.webApps()
	r.serveHTTP("web3", 4180, func(w http.ResponseWriter, req *http.Request) {
		session, err := req.Cookie("session")
		switch {
		case strings.HasPrefix(req.URL.Path, "/oauth2/"):
			fmt.Fprintln(w, "the sign-in service")
		case err != nil:
			http.Redirect(w, req, "https://id.example.com/authorize", http.StatusFound)
		default:
			w.Header().Set("X-Auth-Request-User", session.Value)
			if session.Value == "boss" {
				w.Header().Set("X-Auth-Request-Groups", "staff,admins")
			}
			w.WriteHeader(http.StatusAccepted)
		}
	})
}

// apiServers stand for those of Kubernetes, with the names that kubeadm puts into their certificates. The one on web3
// is not ready.
func (r *reader) apiServers() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	r.Must(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		DNSNames: []string{"kubernetes"}, IPAddresses: []net.IP{rig.VIP.AsSlice()}, IsCA: true, BasicConstraintsValid: true,
	}
	template.Subject.CommonName = "kubernetes"
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	r.Must(err)
	r.beside["kubernetes-ca.crt"] = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	for _, host := range webHosts {
		r.serveHTTP(host, 6443, func(w http.ResponseWriter, req *http.Request) {
			switch {
			case req.URL.Path != "/readyz":
				fmt.Fprintln(w, host)
			case host == "web3":
				http.Error(w, "readyz check failed", http.StatusInternalServerError)
			default:
				fmt.Fprint(w, "ok")
			}
		}, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
	}
}

// programDir returns the directory of a program of Debian's.
func (r *reader) programDir(pattern, pkg string) string {
	found, _ := filepath.Glob(pattern)
	if len(found) == 0 {
		testenv.Missing(r.T, "%s: apt-get install %s", pattern, pkg)
	}
	return filepath.Dir(found[0])
}

// postgreSQL starts a primary on web1 and its standby on web2. A stand-in for Patroni's API tells them apart by the
// file that PostgreSQL removes when it is promoted.
func (r *reader) postgreSQL() {
	bin := "unshare --map-user=65534 --map-group=65534 " + r.programDir("/usr/lib/postgresql/*/bin/postgres", "postgresql")
	rig.Write(r.T, r.home+"/pg_hba.conf", "local all all trust\nhost replication postgres 192.168.42.22/32 trust\n"+r.block("host "))
	r.Must(os.WriteFile(r.home+"/.pgpass", []byte("*:*:*:app:secret\n"), 0o600))
	const options = " -h '*' -k /run -c fsync=off -c shared_buffers=8MB -c dynamic_shared_memory_type=mmap -c hba_file=$PWD/pg_hba.conf"
	r.background("web1", bin+"/initdb --no-sync --no-locale -U postgres web1; "+
		`echo "CREATE USER app PASSWORD 'secret'" | `+bin+"/postgres --single -F -D web1 postgres; exec "+bin+"/postgres -D web1"+options)
	r.expect("web1$ pg_isready -h /run -U postgres", "… accepting connections")
	r.background("web2", bin+"/pg_basebackup -h 192.168.42.21 -U postgres -D web2 -R -c fast --no-sync; exec "+bin+"/postgres -D web2"+options)
	r.expect("web2$ pg_isready -h /run -U postgres", "… accepting connections")
	for _, host := range webHosts[:2] {
		r.serveHTTP(host, 8008, func(w http.ResponseWriter, req *http.Request) {
			if _, err := os.Stat(filepath.Join(r.home, host, "standby.signal")); err == nil || req.URL.Path != "/primary" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
	}
}

// mariaDB starts a server on web1 and one on web2, each with the page's user. They do not replicate.
func (r *reader) mariaDB() {
	bin := r.programDir("/usr/sbin/mariadbd", "mariadb-server")
	const options = " --no-defaults --innodb-log-file-size=4M --innodb-buffer-pool-size=16M --skip-name-resolve --tmpdir=/run"
	rig.Write(r.T, r.home+"/init.sql", r.block("CREATE USER")+"CREATE USER app IDENTIFIED BY 'secret';\n")
	rig.Write(r.T, r.home+"/.my.cnf", "[client]\npassword = secret\nconnect-timeout = 10\n")
	r.Command("web1", "/bin/sh", "-ec", "cd "+r.home+"; mariadb-install-db"+options+" --skip-test-db --datadir=$PWD/web1; cp -a web1 web2")
	for _, host := range webHosts[:2] {
		r.background(host, "exec "+bin+"/mariadbd"+options+" --user=root --socket=/run/mariadb.sock --init-file=$PWD/init.sql --datadir=$PWD/"+host)
	}
	for _, host := range webHosts[:2] {
		r.expect(host+"$ mariadb -S /run/mariadb.sock -u app -NBe 'select 1'", "1")
	}
}

// psqlOutlivesANewName keeps one transaction open while its pool is in maintenance, and is renamed meanwhile.
func (r *reader) psqlOutlivesANewName() {
	const psql = "psql -h 192.168.42.42 -U app -d postgres -At"
	r.background("client", `(echo 'begin;'; until [ -e go-on ]; do sleep 0.05; done; echo 'commit;') | HOME=$PWD `+psql+" >session 2>&1")
	r.expect("client$ cat session", "BEGIN")
	r.Run("lb1", "maint", "primary")
	r.file = strings.NewReplacer(`"primary"`, `"writer"`, "pool.primary", "pool.writer").Replace(r.file)
	r.apply()
	r.expect("client$ "+psql+" -c 'select 1' >/dev/null 2>&1 || echo closed", "closed")
	r.Run("lb2", "ready", "writer")
	r.expect("client$ "+psql+" -c 'select 1'", "1")
	r.expect("client$ touch go-on; cat session", "BEGIN", "COMMIT")
}
