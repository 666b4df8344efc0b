package netlist

import (
	"fmt"
	"strings"
	"testing"
)

func TestAListMeansTheSameHoweverItIsSaved(t *testing.T) {
	const want = "[10.0.0.0/8 192.0.2.1/32]"
	for _, text := range []string{
		"10.0.0.0/8\n192.0.2.1",
		"\ufeff# caf\xe9\r\n\r\n 10.0.0.0/8\t# ours\r\n\ufeff192.0.2.1\u00a0\r\n",
		"; 10.9.9.9\r10.0.0.0/8 ; entry 7\r192.0.2.1;\n",
		"10.1.2.3/255.0.0.0\n::FFFF:192.0.2.1\n",
		"\xff\xfe" + strings.Join(strings.Split("10.0.0.0/8\r\n192.0.2.1", ""), "\x00") + "\x00",
	} {
		if got, err := Parse([]byte(text)); err != nil || fmt.Sprint(got) != want {
			t.Errorf("Parse(%q) = %v, %v; want %s", text, got, err, want)
		}
	}
}

func TestABadLineIsNamed(t *testing.T) {
	for _, line := range []string{
		"10.0.0.256", "010.0.0.1", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/0.0.0.255", "::/255.0.0.0", "::ffff:10.0.0.0/8", "fe80::1%eth0",
		"10.0.0.1 10.0.0.2", "10.0.0.1;10.0.0.2", "10.0.0.1-10.0.0.9", "<html>",
	} {
		if got, err := Parse([]byte("# list\r\n::1\r\n" + line)); err == nil || !strings.HasPrefix(err.Error(), "line 3 ") {
			t.Errorf("%q gives %v, %v; want an error for line 3", line, got, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte("10.1.0.0/255.0.0.0 ; a\r\n::ffff:1.2.3.4/120 # b"))
	f.Fuzz(func(t *testing.T, file []byte) {
		all, _ := Parse(file)
		for _, p := range all {
			if again, ok := Network(p.String()); !ok || again != p {
				t.Errorf("%v is read again as %v", p, again)
			}
		}
	})
}
