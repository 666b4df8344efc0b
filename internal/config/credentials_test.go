package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestCredentialsComeFromFilesAndAreNeverQuoted(t *testing.T) {
	const (
		ordering = "[[frontend]]\nname = \"https\"\nlisten = \":443\"\npool = \"web\"\ntls = { names = [\"www.example.com\"] }\n[acme]\n"
		binding  = ordering + "eab_key_id = \"kid\"\neab_key_file = \"file\"\n"
		tracing  = "[tracing]\nendpoint = \"http://127.0.0.1:4318\"\nheaders_file = \"file\"\n"
	)
	load := func(text, file string) (*Config, error) {
		return Parse("small.toml", []byte(small+"\n"+text), func(name string) ([]byte, error) {
			if name == "file" {
				return []byte(file), nil
			}
			return readTestKey(name)
		})
	}
	for _, tc := range []struct{ text, file, value, refusal string }{
		{text: binding, file: "-_8\n", value: "\xfb\xff"},
		{text: binding, file: "+/8=\r\n", value: "\xfb\xff"},
		{text: binding, file: "hunter2 !", refusal: "base64"},
		{text: binding, file: "\n", refusal: "empty"},
		{text: ordering + "eab_key_id = \"kid\"\n", refusal: "needs both"},
		{text: ordering + "eab_key_file = \"file\"\n", refusal: "needs both"},
		{text: tracing, file: "# a note\r\nAuthorization:  Bearer hunter2\r\n\r\nX-Org:1", value: "Authorization: Bearer hunter2\nX-Org: 1\n"},
		{text: tracing, file: "\nhunter2", refusal: "line 2 of file is not a header"},
		{text: tracing, file: "A: hunter2\x7f", refusal: "not a header"},
		{text: tracing, file: "Host: hunter2", refusal: "sets itself"},
	} {
		cfg, err := load(tc.text, tc.file)
		if text := fmt.Sprint(err); (err != nil) != (tc.refusal != "") || !strings.Contains(text, tc.refusal) || strings.Contains(text, "hunter2") {
			t.Errorf("%q: %v, want %q", tc.file, err, tc.refusal)
		}
		if err != nil {
			continue
		}
		if got := string(cfg.ACME.EABKey) + cfg.Tracing.Headers; got != tc.value {
			t.Errorf("%q gives %q, want %q", tc.file, got, tc.value)
		}
		other, _ := load(tc.text, map[string]string{binding: "AAAA", tracing: "A: b"}[tc.text])
		if got := fmt.Sprint(Diff(other, cfg)); !strings.HasSuffix(got, "_file: the file holds something else]") {
			t.Errorf("a new file is the change %s", got)
		}
	}
}
