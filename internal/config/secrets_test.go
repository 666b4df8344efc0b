package config

import (
	"fmt"
	"strings"
	"testing"
)

const (
	secretsFrontend = "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n"
	secretsPool     = secretsFrontend + "[pool.web]\n"
	secretsCheck    = secretsPool + "[pool.web.check]\nhttp = \"/\"\n"
	secretsRule     = "[pool.web]\n" + secretsFrontend + "[[frontend.rule]]\npool = \"web\"\n"
)

func TestErrorsQuoteNoSecret(t *testing.T) {
	for _, text := range []string{
		secretsCheck + `headers = ["Authorization Bearer SECRET"]`,
		secretsCheck + `headers = ["Authorization=SECRET"]`,
		secretsCheck + `headers = ["SECRET"]`,
		secretsCheck + `headers = ["X-Key: SECRET\u0001"]`,
		secretsCheck + `headers = "X-Key: SECRET, X-Other: SECRET2"`,
		secretsCheck + `haeders = ["X-Key: SECRET"]`,
		secretsCheck + `headers = ["X-Key: SECRET]`,
		secretsCheck + `headers = [X-Key: SECRET]`,
		secretsCheck + "headers = [\n  # a = 1\n  'A: b',\n  'X-Key SECRET',\n]",
		secretsCheck + "headers = [\"\"\"\nX-Key SECRET\"\"\"]",
		secretsCheck + "headers = [\"X-Key: SECRET\"]\nheaders = [\"X-Key: SECRET\"]",
		secretsCheck + `send = ["AUTH SECRET", "SECRET2"]`,
		secretsCheck + `password = "SECRET"`,
		secretsCheck + `token = SECRET`,
		secretsPool + `check = "/health?token=SECRET"`,
		secretsPool + `check = { http = "health?token=SECRET" }`,
		secretsPool + `check = { http = "http://ann:SECRET@app/health?token=SECRET2" }`,
		secretsPool + `check = { http = "/health?token=SECRET", rise = 0 }`,
		secretsPool + `check = { rise = 0, http = "/", headers = ["X-Key: SECRET"] }`,
		secretsRule + `set_request_headers = ["Authorization Bearer SECRET"]`,
		secretsRule + `add_request_headers = ["Connection: SECRET"]`,
		secretsRule + `header = ["X-Key SECRET"]`,
		secretsRule + `header_regex = ["X-Key: (SECRET"]`,
		secretsRule + `query_regex = ["token=(SECRET"]`,
		"[pool.web]\n" + secretsFrontend + `response_headers = ["Set-Cookie a=SECRET"]`,
		"[stats]\nusers = \"ann:SECRET\"",
		"[stats]\nusers = [\"ann:SECRET\"]",
		"[stats]\nuser = [\"ann:SECRET\"]",
		"[tracing]\nendpoint = \"https://ann:SECRET@collector\"",
		"[[hook]]\nevents = [\"user\"]\ncommand = \"/bin/notify --token SECRET\"",
		"[[hook]]\nevents = [\"user\"]\ncommand = [\"notify\", \"SECRET\"]",
	} {
		if _, err := Parse("t.toml", []byte(text+"\n"), readTestKey); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s\ngives: %v", text, err)
		}
	}
}

func TestChangesQuoteNoSecret(t *testing.T) {
	for _, text := range []string{
		secretsCheck + `headers = ["Authorization: Bearer SECRET%d"]`,
		secretsPool + `check = { http = "/health?token=SECRET%d" }`,
		secretsPool + `check = { tcp = true, send = "AUTH SECRET%d" }`,
		secretsRule + `set_request_headers = ["X-Key: SECRET%d"]`,
		secretsPool + "[stats]\nusers = [\"ann:$1$SECRET%d$cHJi5PXp/ki/ktXzqlk6I1\"]",
	} {
		var both [2]*Config
		for i := range both {
			var err error
			if both[i], err = Parse("t.toml", fmt.Appendf(nil, text, i), readTestKey); err != nil {
				t.Fatal(err)
			}
		}
		if changes := Diff(both[0], both[1]); len(changes) != 1 || strings.Contains(changes[0].String(), "SECRET") {
			t.Errorf("%s\ngives: %v", text, changes)
		}
	}
}
