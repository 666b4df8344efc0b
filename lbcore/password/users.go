package password

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"slices"
	"strings"
)

// Users is an immutable list of names with their hashes.
type Users struct {
	hashes map[string][]string
	decoys []string // all hashes, sorted; lookup picks one of them for an unknown name
	seed   [sha256.Size]byte
}

// NewUsers makes a list from names and hashes, which must have no Problem. A name may have several hashes.
func NewUsers(all iter.Seq2[string, string]) *Users {
	u := &Users{hashes: map[string][]string{}}
	for name, hash := range all {
		u.hashes[name] = append(u.hashes[name], hash)
		u.decoys = append(u.decoys, hash)
	}
	slices.Sort(u.decoys)
	u.seed = sha256.Sum256([]byte(strings.Join(u.decoys, "\n")))
	return u
}

// lookup returns the hashes to compare a password with. An unknown name gets the hash of some user as a decoy, so that
// its check takes as long as that of a known name, even if the list mixes kinds of hashes. A name gets the same decoy
// each time and in each process, and the choice cannot be predicted without knowing the hashes.
func (u *Users) lookup(name string) (hashes []string, known bool) {
	sum := sha256.Sum256(append(u.seed[:], name...))
	if hashes, known = u.hashes[name]; known || len(u.decoys) == 0 {
		return hashes, known
	}
	i := binary.BigEndian.Uint64(sum[:]) % uint64(len(u.decoys))
	return u.decoys[i : i+1], false
}
