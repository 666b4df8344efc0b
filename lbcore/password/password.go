// Package password compares passwords with the hashes that crypt(3) and htpasswd make of them: bcrypt ($2a$,
// $2b$, $2y$), SHA-256 and SHA-512 ($5$, $6$), yescrypt ($y$) and MD5 ($1$, $apr1$).
//
// A comparison is slow by design: it takes from a millisecond up to several seconds. So it must not run on a goroutine
// that other work waits for. A [Checker] runs comparisons for clients that are not trusted.
package password

import (
	"crypto/md5"
	"crypto/subtle"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-crypt/crypt/algorithm"
	"github.com/go-crypt/crypt/algorithm/shacrypt"
	"github.com/go-crypt/x/yescrypt"
	"golang.org/x/crypto/bcrypt"
)

// These limits keep the cost of one comparison within a few seconds.
const (
	maxBcrypt = 17        // bcrypt's cost, the base-2 logarithm of its rounds
	maxSHA    = 5_000_000 // rounds
	maxLength = 512       // bytes of a password, as in crypt(3)
)

// lastPart maps each supported method to the length of the text after the last "$" of a hash. For bcrypt, that text
// includes the salt.
var lastPart = map[string]int{"1": 22, "apr1": 22, "2a": 53, "2b": 53, "2y": 53, "5": 43, "6": 86, "y": 43}

// methodOf returns the word between the first two dollar signs of a hash, or "".
func methodOf(hash string) string {
	if w := strings.SplitN(hash, "$", 3); len(w) == 3 && w[0] == "" {
		return w[1]
	}
	return ""
}

// Problem says why a text is not a hash that passwords can be compared with. It returns "" if it is one.
// It computes no hash.
func Problem(hash string) string {
	cost, err := bcrypt.Cost([]byte(hash))
	_, isMD5 := parseMD5(hash)
	known := err == nil || isMD5 || isYescrypt(hash) || digest(hash) != nil
	_, rounds, _ := strings.Cut(hash, "$rounds=")
	rounds, _, _ = strings.Cut(rounds, "$")
	n, _ := strconv.Atoi(rounds)
	switch {
	case !known && lastPart[methodOf(hash)] > 0:
		return "the hash is cut off or damaged"
	case !known:
		return "it is not a hash made by bcrypt ($2y$), SHA-512 ($6$), SHA-256 ($5$), yescrypt ($y$) or MD5 ($apr1$, $1$)"
	case cost > maxBcrypt || n > maxSHA:
		return "each login would take seconds: make the hash with fewer rounds"
	}
	return ""
}

// Damage says why no password can match a hash, although the hash has no [Problem]. For example, it may have been cut
// off when it was copied. Damage returns "" if the hash is intact.
func Damage(hash string) string {
	want := lastPart[methodOf(hash)]
	switch sum := hash[strings.LastIndexByte(hash, '$')+1:]; {
	case want == 0: // an old variant of bcrypt
	case len(sum) < want:
		return fmt.Sprintf("it is cut off, since its last part has %d characters instead of %d", len(sum), want)
	case len(sum) > want:
		return fmt.Sprintf("its last part has %d characters instead of %d", len(sum), want)
	case strings.Trim(sum, cryptDigits) != "":
		return "it contains a character that no hash has"
	}
	return ""
}

// isYescrypt reports whether package yescrypt accepts the parameters and the salt of a hash. The checks are repeated
// here because that package makes them only as part of computing the hash, which is slow.
func isYescrypt(hash string) bool {
	w := strings.Split(hash, "$")
	if len(w) != 5 || w[0] != "" || w[1] != "y" {
		return false
	}
	_, logN, r, err := yescrypt.DecodeSetting([]byte(w[2]))
	costInRange := logN >= 10 && logN <= 18 && r >= 1 && r <= 32
	return err == nil && costInRange && yescrypt.Decode64([]byte(w[3])) != nil
}

// digest decodes a SHA-256 or SHA-512 hash. It returns nil if the text is not such a hash.
func digest(hash string) algorithm.Digest {
	if !strings.HasPrefix(hash, "$5$") && !strings.HasPrefix(hash, "$6$") {
		return nil
	}
	d, err := shacrypt.Decode(hash)
	if err != nil {
		return nil
	}
	return d
}

// fits reports whether a hash, which must have no Problem, was made from a password.
func fits(hash, password string) bool {
	if len(password) > maxLength {
		return false
	}
	if strings.HasPrefix(hash, "$2") {
		return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
	}
	if strings.HasPrefix(hash, "$y$") {
		made, err := yescrypt.Hash([]byte(password), []byte(hash))
		return err == nil && subtle.ConstantTimeCompare(made, []byte(hash)) == 1
	}
	if h, ok := parseMD5(hash); ok {
		return h.fits(password)
	}
	d := digest(hash)
	return d != nil && d.Match(password)
}

// md5Hash is a hash of crypt(3)'s MD5 method, "$1$SALT$SUM", or of Apache's variant, "$apr1$SALT$SUM", which htpasswd and
// openssl passwd -apr1 make for Apache and nginx. They differ in the first word only.
type md5Hash struct{ magic, salt, sum string }

// parseMD5 returns false for a text that is no such hash.
func parseMD5(hash string) (h md5Hash, ok bool) {
	w := strings.Split(hash, "$")
	if len(w) != 4 || w[0] != "" {
		return md5Hash{}, false
	}
	isMD5 := w[1] == "1" || w[1] == "apr1"
	validSalt := w[2] != "" && len(w[2]) <= 8
	validSum := len(w[3]) == 22 && strings.Trim(w[3], cryptDigits) == ""
	if !isMD5 || !validSalt || !validSum {
		return md5Hash{}, false
	}
	return md5Hash{"$" + w[1] + "$", w[2], w[3]}, true
}

func (h md5Hash) fits(password string) bool {
	return subtle.ConstantTimeCompare([]byte(h.sumOf([]byte(password))), []byte(h.sum)) == 1
}

// sumOf computes the SUM part of the hash. It follows md5crypt as Poul-Henning Kamp wrote it for FreeBSD, including its
// peculiar steps.
func (h md5Hash) sumOf(password []byte) string {
	salt := []byte(h.salt)
	join := func(parts ...[]byte) []byte {
		d := md5.New()
		for _, p := range parts {
			d.Write(p)
		}
		return d.Sum(nil)
	}
	inner := join(password, salt, password)
	first := append(append(append([]byte{}, password...), h.magic...), salt...)
	for n := len(password); n > 0; n -= len(inner) {
		first = append(first, inner[:min(n, len(inner))]...)
	}
	for n := len(password); n > 0; n >>= 1 {
		if n&1 != 0 {
			first = append(first, 0)
		} else {
			first = append(first, password[0])
		}
	}
	sum := join(first)
	for i := range 1000 {
		var parts [4][]byte
		if i%3 != 0 {
			parts[1] = salt
		}
		if i%7 != 0 {
			parts[2] = password
		}
		parts[0], parts[3] = sum, password
		if i%2 != 0 {
			parts[0], parts[3] = password, sum
		}
		sum = join(parts[:]...)
	}
	var text []byte
	for _, p := range [][3]int{{0, 6, 12}, {1, 7, 13}, {2, 8, 14}, {3, 9, 15}, {4, 10, 5}} {
		text = appendDigits(text, uint(sum[p[0]])<<16|uint(sum[p[1]])<<8|uint(sum[p[2]]), 4)
	}
	return string(appendDigits(text, uint(sum[11]), 2))
}

const cryptDigits = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// appendDigits appends the n lowest base-64 digits of v, the lowest first.
func appendDigits(dst []byte, v uint, n int) []byte {
	for range n {
		dst = append(dst, cryptDigits[v&63])
		v >>= 6
	}
	return dst
}
