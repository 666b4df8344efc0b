package password

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-crypt/x/yescrypt"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Made by crypt(3) of Debian 12 and by openssl passwd.
var hashes = []string{
	"$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a",
	"$6$abcdefgh$ltjgWl6579NluT/Vi1nwEvcil.G5Nbc4NiXZaNGStk8PSwGfQv72N2CKPPrVACtLtip/cZ/1GM/O6IND4WQhG.",
	"$6$rounds=10000$saltstring$8BTo06G/5FoSytD1T0cp9b6u1/eLMbXRWR32saoSVCPI8HactmA7e1cC6THh4kpvGWDoPyAxOz2Ig8bq3eay//",
	"$5$abcdefgh$gruCpC7VkOTspMQTTSAR8mtlO9Upms.fwqE5y16JVM.",
	"$1$abcdefgh$cHJi5PXp/ki/ktXzqlk6I1",
	"$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/",
	"$y$j9T$F5Jx5fExrKuPp53xLKQ..1$GmcwIgvdUC9qLWcKCi6gklUa1dM3ziD43YxYNURLKy0",
}

func TestEachKindOfHashKnowsItsPassword(t *testing.T) {
	for _, h := range hashes {
		if p := Problem(h); p != "" {
			t.Errorf("%s: %s", h, p)
		}
		if !fits(h, "secret") || fits(h, "Secret") || fits(h, "") || fits(h, strings.Repeat("secret", 100)) {
			t.Errorf("%s: the right password does not fit, or another one does", h)
		}
	}
}

// Made by openssl passwd -1 and -apr1.
func TestMD5TakesPasswordsOfAnyLength(t *testing.T) {
	for hash, password := range map[string]string{
		"$1$xy$JSgu5Zv4igzK2ULm5nTM30":    "",
		"$apr1$xy$43..WIhbfuznGvwoCyUek/": "",
		"$1$xy$hbL95nzBQ8oPNEtVRSNVX/":    "a longer password than sixteen bytes, really",
		"$apr1$xy$8BJRnxPdvGGVq74MJzyQm/": "a longer password than sixteen bytes, really",
		"$apr1$xy$89oz/fuwJGMk/KTjonXKy1": "é",
	} {
		if Problem(hash) != "" || !fits(hash, password) || fits(hash, password+"x") {
			t.Errorf("%s: %q does not fit, or another one does", hash, password)
		}
	}
}

func TestWhatIsNoHashHasAProblem(t *testing.T) {
	for _, h := range []string{
		"", "secret", "$6$", "$6$salt", "$5$salt$", "$1$", "$y$j9T$", "$y$j9T$F5Jx5fExrKuPp53xLKQ..1", "$apr1$salt$hash", "$apr1$abcdefgh$5VEbMkemELfbhC5ck.U.z1:Ann", "$2b$05$short",
		"$2b$18$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a", "$6$rounds=9999999$saltstring$8BTo06G/5FoSytD1T0cp9b6u1/",
	} {
		if Problem(h) == "" {
			t.Errorf("%q is taken for a hash", h)
		}
		if len(h) < 40 && fits(h, "secret") {
			t.Errorf("%q fits", h)
		}
	}
}

// A configuration may have 10,000 users, and several processes validate it at each reload.
func TestValidationComputesNoHash(t *testing.T) {
	// To compute the costly ones 10,000 times would take an hour.
	costly := []string{strings.Replace(hashes[0], "$05$", fmt.Sprintf("$%d$", maxBcrypt), 1), strings.Replace(hashes[2], "=10000", fmt.Sprint("=", maxSHA), 1)}
	for _, h := range append(costly, hashes...) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began := time.Now()
		for i := range 10_000 {
			if Problem(h) != "" || time.Since(began) > testenv.Patience {
				t.Fatalf("%s: refused, or only %d validated", h, i)
			}
		}
		runtime.ReadMemStats(&after)
		if each := (after.TotalAlloc - before.TotalAlloc) / 10_000; each > 2048 {
			t.Errorf("%s: %d bytes allocated for each", h, each)
		}
	}
}

func TestYescryptIsValidIfItCanBeComputed(t *testing.T) {
	for _, setting := range []string{"j7.", "j7T", "j8/", "j6.", "jG.", "j7U", "j!.", "j7!", "k7.", "j7", "j7..", ""} {
		for _, salt := range []string{"", ".", "..", "zz", "F5Jx5fExrKuPp53xLKQ..1", "a!"} {
			h := "$y$" + setting + "$" + salt + "$GmcwIgvdUC9qLWcKCi6gklUa1dM3ziD43YxYNURLKy0"
			if _, err := yescrypt.Hash(nil, []byte(h)); (err == nil) != (Problem(h) == "") {
				t.Errorf("%s: computing it gives %v, but the problem is %q", h, err, Problem(h))
			}
		}
	}
}
