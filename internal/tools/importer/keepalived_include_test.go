package importer

import (
	"io/fs"
	"path"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

func TestWhatAFileIncludesIsImportedInItsPlace(t *testing.T) {
	files := fstest.MapFS{
		"etc/keepalived/conf.d/1.conf": {Data: []byte("\uFEFFvrrp_instance VI_1 {\r\n include ../common/eth1\r\n virtual_ipaddress { ${VIP}/24 }\r\n}\r\n")},
		"etc/keepalived/conf.d/2.conf": {Data: []byte("vrrp_instance VI_2 {\n include ../common/eth1\n virtual_ipaddress { 192.168.42.43 }\n}\n")},
		"etc/keepalived/common/eth1":   {Data: []byte("interface eth1\nnopreempt\n")},
		"etc/keepalived/loop":          {Data: []byte("include loop\ninclude loop\n")},
	}
	o := draft.Options{
		Node:     "lb1",
		ReadFile: func(name string) ([]byte, error) { return fs.ReadFile(files, strings.TrimPrefix(name, "/")) },
		Glob: func(pattern string) (all []string, err error) {
			for name := range files {
				if is, _ := path.Match(strings.TrimPrefix(pattern, "/"), name); is {
					all = append(all, "/"+name)
				}
			}
			return all, nil
		},
	}
	r, err := Import([]draft.Source{{Name: "/etc/keepalived/keepalived.conf", Data: []byte("$VIP=192.168.42.42\n@lb1\tinclude conf.d/*.conf\n@lb2 include other\ninclude none\ninclude loop\n")}}, o)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"192.168.42.42"`, `"192.168.42.43"`, `group = "VI_1"`, `group = "VI_2"`} {
		if !strings.Contains(r.TOML, want) {
			t.Errorf("no %s in\n%s", want, r.TOML)
		}
	}
	if strings.Contains(r.TOML, "preempt") || strings.Count(r.TOML, `interface = "eth1"`) != 2 {
		t.Errorf("what an included file includes is missing:\n%s", r.TOML)
	}
	seen := map[string]report.Item{}
	for _, i := range r.Report {
		seen[i.Text] = i
	}
	if i := seen["include none"]; i.Became != report.Left || !strings.Contains(i.Note, "/etc/keepalived/none cannot be read") {
		t.Errorf("of a file that is not there: %+v", i)
	}
	if i := seen["include loop"]; i.Became != report.Left || !strings.Contains(i.Note, "too many files") {
		t.Errorf("of a file that includes itself: %+v", i)
	}
}
