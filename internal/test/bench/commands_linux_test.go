package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestTheCommandLineIsUnderstood(t *testing.T) {
	const allKeepalived = "[keepalived-1s keepalived-0.1s keepalived-0.01s-rt]"
	for line, wants := range map[string][]string{
		"failover": {"n=10", "peers=[]", fmt.Sprint("faults=", faultNames()), "named=false", "adverts=[0s]"},
		"failover -n 3 --fault stop,power-loss --json":   {"n=3", "faults=[stop power-loss]", "named=true", "json=true"},
		"failover --peer keepalived --interval 20ms,5ms": {"peers=" + allKeepalived, "adverts=[20ms 5ms]"},
		"overload --peer keepalived-1s --minutes 0.5":    {"peers=[keepalived-1s]", "minutes=0.5"},
		"handover": {"n=1", fmt.Sprint("scenarios=", switchNames())},
		"handover --scenario crash,upgrade --peer keepalived": {"scenarios=[crash upgrade]", "peers=[keepalived]"},
		"apps -n 2 --peer serf --json":                        {"n=2", "json=true", "peers=[serf haproxy]"},
		"idle --peer keepalived":                              {"n=5", "for=10s", "peers=" + allKeepalived},
		"spread":                                              {"n=3"},
		"forward -n 2 --json --peer keepalived-0.1s":          {"n=2", "json=true", "peers=[keepalived-0.1s]"},
		"nat --part speed --peer keepalived-0.1s":             {"n=3", "parts=[speed]", "peers=[keepalived-0.1s]"},
		"soak": {"minutes=30"},
		"membership --agents 50 --part agents,fake": {"n=1", "agents=50", "parts=[agents fake]"},
		"membership":         {"agents=300", "parts=[agents fake pool]"},
		"proxy":              {"n=5", "for=2s", "peers=[]", fmt.Sprint("scenarios=", scenarioNames())},
		"proxy --before old": {"peers=[before]"},
		"docker --json":      {"json=true"},

		"proxy --peer haproxy --peer nginx --for 1s --scenario close,1MiB": {"for=1s", "peers=[haproxy nginx]", "scenarios=[close 1MiB]"},
	} {
		var output strings.Builder
		c, o, err := parseCommand(strings.Fields(line), &output)
		if err != nil || output.Len() > 0 || !strings.HasPrefix(line, c.name) {
			t.Errorf("%s: %v, %q", line, err, output.String())
		}
		got := fmt.Sprintf(" n=%v json=%v for=%v minutes=%v agents=%v named=%v adverts=%v peers=%v faults=%v scenarios=%v parts=%v ",
			o.n, o.json, o.duration, o.minutes, o.agents, o.named, o.adverts, o.peers, o.faults, o.scenarios, o.parts)
		for _, want := range wants {
			if !strings.Contains(got, " "+want+" ") {
				t.Errorf("%s: want %s in%s", line, want, got)
			}
		}
	}
}

func TestAWrongCommandLineIsRefusedWithItsReason(t *testing.T) {
	for line, want := range map[string]string{
		"":                               "usage:",
		"fail":                           "usage:",
		"failover --fault fire":          `unknown fault "fire"; choose from power-loss, `,
		"failover --fault stop,":         `unknown fault ""`,
		"failover --peer ucarp":          `unknown peer "ucarp"`,
		"failover --peer ,keepaliv":      `unknown peer ""`,
		"failover -n 0":                  "-n must be at least 1",
		"failover --n=ten":               `invalid value "ten"`,
		"failover power-loss":            `unexpected argument "power-loss"`,
		"failover --interval 5":          `"5" is not an interval`,
		"failover --sites 2":             "need --check",
		"overload --minutes -1":          "--minutes must be above 0",
		"overload --fault stop":          "flag provided but not defined: -fault",
		"overload --quota 1 --share 1":   "cannot be used with",
		"handover --scenario earthquake": `unknown scenario "earthquake"`,
		"handover --peer keepalived-1s":  "unknown peer",
		"handover --moves 0":             "--moves must be",
		"apps --peer nginx":              "unknown peer",
		"idle --for 500ms":               "--for must be",
		"forward --peer nginx":           "unknown peer",
		"nat --losses 0":                 "--losses must be",
		"soak --minutes 0.5":             "--minutes must be",
		"membership --agents 3":          "--agents must be",
		"membership --part all":          "unknown part",
		"proxy --peer envoy":             "unknown peer",
		"proxy --scenario crash":         "unknown scenario",
		"proxy --for 1ms":                "--for must be",
		"proxy --cpus 3":                 "--cpus must be",
	} {
		var output strings.Builder
		if _, _, err := parseCommand(strings.Fields(line), &output); err == nil || !strings.Contains(output.String(), want) {
			t.Errorf("%q: %v, printed %q, want %q", line, err, output.String(), want)
		}
	}
}
