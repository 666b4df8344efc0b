package accesslog

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

func parsedFormat(t testing.TB, text string) logformat.Format {
	t.Helper()
	f, err := logformat.Parse(text, logformat.InLog)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestTheNamedFormatsAreHAProxysLinesAndAllocateNothing(t *testing.T) {
	e := Entry{
		Time: time.Now(), Frontend: "f", Client: netip.MustParseAddrPort("192.0.2.1:4711"), TLS: true, Method: []byte("GET"), Target: []byte(`/a?"`), Minor: 1,
		Pool: "web", Backend: "a", Status: 200, Out: 9, Connect: Never, Total: time.Second, Flags: [2]byte{'S', 'H'}, Retries: 1, Redispatched: true, Conns: 3,
	}
	for _, name := range []string{"httplog", "tcplog"} {
		f, buf := parsedFormat(t, name), make([]byte, 0, 512)
		e.TCP = name == "tcplog"
		if got, want := AppendLine(nil, f, &e, &Details{}), AppendHAProxy(nil, &e); !bytes.Equal(got, want) {
			t.Errorf("%s:\n%s%s", name, got, want)
		}
		if n := testing.AllocsPerRun(10, func() { AppendLine(buf, f, &e, &Details{}) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

// Whatever a client sends, a format that spells JSON gives one line of JSON with the same keys.
func FuzzAClientCannotBreakAFormat(f *testing.F) {
	format := parsedFormat(f, `{"a":%{+Q}r,"b":"%HU","c":"%[req.fhdr(x)]","d":%{+Q}[ssl_fc_sni]}`)
	f.Add(`/\","e":"`, "\xff\t\\\"", "a\n\\")
	f.Fuzz(func(t *testing.T, target, header, name string) {
		line := AppendLine(nil, format, &Entry{Method: []byte("GET"), Target: []byte(target)}, &Details{Headers: []byte(header), SNI: name})
		var fields map[string]string
		if err := json.Unmarshal(line, &fields); err != nil || len(fields) != 4 || strings.Count(string(line), "\n") != 1 {
			t.Errorf("%s: %v", line, err)
		}
	})
}
