package display

import "testing"

func TestALineBreaksNeitherInAWordNorInACommand(t *testing.T) {
	for line, want := range map[string]string{
		"":                               "",
		"lb1   active   exactly thirty.": "lb1   active   exactly thirty.",
		"\x1b[31mtrouble:\x1b[0m colours have no width":      "\x1b[31mtrouble:\x1b[0m colours have no width",
		"  the balancer's adverts have stopped":              "  the balancer's adverts have\n    stopped",
		"is it up? 'tandem why --node lb2' says":             "is it up?\n  'tandem why --node lb2' says",
		"if it is gone: tandem dismiss lb2, on any balancer": "if it is gone:\n  tandem dismiss lb2, on any\n  balancer",
		"Next: sudo tandem init --invite --app-port PORT":    "Next:\n  sudo tandem init --invite --app-port PORT",
	} {
		if got := wrap(line, 30); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
