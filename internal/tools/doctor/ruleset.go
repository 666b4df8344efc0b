package doctor

import (
	"os"
	"path/filepath"
	"regexp"
)

// savedRulesets returns the files below etc from which distributions load the firewall, if they have one of Tandem's tables.
func savedRulesets(etc string) (paths []string) {
	tandemTable := regexp.MustCompile(`(?m)^table \w+ tandem_`)
	for _, name := range []string{"nftables.conf", "sysconfig/nftables.conf"} {
		path := filepath.Join(etc, name)
		if text, err := os.ReadFile(path); err == nil && tandemTable.Match(text) {
			paths = append(paths, path)
		}
	}
	return paths
}

// savedTables reports a firewall that was saved while a balancer ran.
func savedTables(f Facts) (all []Finding) {
	for _, path := range f.SavedRulesets {
		all = append(all, Finding{
			ID: "tables-saved", Level: Warning, What: path + " has tables of Tandem",
			Why: "nft cannot read all of them back, and then the host boots without its firewall",
			Fix: `sed -i '/^table [a-z0-9]* tandem_/,/^}/d' ` + path,
		})
	}
	return all
}
