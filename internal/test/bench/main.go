package main

import (
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

// The exit codes.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

func main() {
	lab.Init()
	if len(os.Args) == 2 && os.Args[1] == spinArg {
		spin()
	}
	if len(os.Args) > 1 && os.Args[1] == "table" {
		if err := printTables(os.Args[2:], os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(exitFailed)
		}
		return
	}
	os.Exit(runCommand(os.Args[1:]))
}

// exitWith prints the error, if there is one, and returns the exit code.
func exitWith(err error) int {
	if err == nil {
		return exitOK
	}
	fmt.Fprintln(os.Stderr, "bench:", err)
	return exitFailed
}

// spinArg makes this program a busy loop. Many of them overload a machine.
const spinArg = "spin"

// spinAfter is the delay before it begins. By then it may be in a group with a quota.
const spinAfter = time.Second

// spin keeps one processor busy until it is killed.
func spin() {
	time.Sleep(spinAfter)
	for n := uint64(0); ; n++ {
		_ = n
	}
}

func settingNames() []string {
	var out []string
	for _, s := range settings {
		out = append(out, s.name)
	}
	return out
}

// The network: all hosts are on one switch.
var (
	vip          = netip.MustParseAddr("192.168.42.42")
	clientAddr   = netip.MustParsePrefix("192.168.42.100/24")
	busyAddr     = netip.MustParsePrefix("192.168.42.200/24") // the host of the busy loops
	observerAddr = netip.MustParseAddr("192.168.42.250")      // asks which host owns the VIP; no host has this address

	balancers = []hostAddr{
		{"lb1", netip.MustParsePrefix("192.168.42.11/24")},
		{"lb2", netip.MustParsePrefix("192.168.42.12/24")},
	}
	apps = []hostAddr{
		{"web1", netip.MustParsePrefix("192.168.42.21/24")},
		{"web2", netip.MustParsePrefix("192.168.42.22/24")},
		{"web3", netip.MustParsePrefix("192.168.42.23/24")},
	}
)

const (
	sitePort = 80
	appPort  = 3000
)

// A hostAddr is a host's name and address.
type hostAddr struct {
	name string
	addr netip.Prefix
}

// at returns the address with a port.
func (p hostAddr) at(port uint16) string {
	return p.addr.Addr().String() + ":" + strconv.Itoa(int(port))
}

// phaseMax bounds the random delay before a fault. Without it, a fault would always begin at the same moment
// between two adverts, and of other things that happen once a second.
const phaseMax = time.Second

// Limits of a repetition's waits.
const (
	startMax       = 60 * time.Second       // for a site to serve
	calmFor        = 300 * time.Millisecond // without a failure for this long, the site is calm
	ownerStableFor = 100 * time.Millisecond // one owner for this long is certain
	holdMax        = 40 * time.Second       // for a site to become calm while harmed
	calmTimeout    = time.Minute            // at most, until calm: outages of 53 s have been seen
)
