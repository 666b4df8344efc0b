package config

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/sys/mount"
	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

const (
	maxKeyFile   = 64 << 10         // bytes
	maxPEMFile   = 1 << 20          // bytes; the common authorities need 220 KB
	maxNamedFile = netlist.MaxBytes // no kind of file may be larger
	maxKeys      = 16               // a rotation needs far fewer
)

// ReadKeys reads a key file named by a flag, for an agent without a configuration file. Each key has 16, 24 or 32
// bytes, and the first one is the primary one. The error is of type [Errors].
func ReadKeys(flag, path string) ([][]byte, error) {
	c := &files{read: readKeyFile}
	keys := c.keyFile(text{V: path, Set: true, At: flagValue(flag, kindText, path).at})
	if err := c.sorted(); err != nil {
		return nil, err
	}
	return keys, nil
}

// errTooOpen says that other users may read a key file.
var errTooOpen = errors.New("every user of this machine may read it")

// readKeyFile reads a key file. If users other than its owner and group may read it, the data comes with errTooOpen,
// and the caller decides whether it is a secret. Windows stores permissions elsewhere, so they are not checked there.
func readKeyFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe would wait for its writer
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errNotRegular
	}
	data, err := io.ReadAll(io.LimitReader(f, maxNamedFile+1))
	if err == nil && runtime.GOOS != "windows" && info.Mode().Perm()&0o007 != 0 {
		err = errTooOpen
	}
	return data, err
}

// files reads the files that a configuration names.
type files struct {
	report
	read func(string) ([]byte, error)             // errTooOpen comes together with the data
	list func(accepted.Pattern) ([]string, error) // see reader

	expiries   []Expiry // of what was read
	damaged    []string // files of which a part is unreadable
	passedOver []string // key files that were tried in vain, once for each try

	caFiles map[string][]byte // the results of caCerts

	damageAdmits bool // the file that is being read may have revocation lists, so a damaged part is a slip
}

// text reads a text file, whatever its encoding and line ends.
func (f *files) text(name string) ([]byte, error) {
	data, err := f.read(name)
	if len(data) > maxNamedFile { // the file was cut
		return data, err
	}
	text := textfile.Decode(data)
	return text, cmp.Or(err, textfile.Check(text))
}

// keyFile reads the keys from the file that t names; nil if it names none.
func (f *files) keyFile(t text) [][]byte {
	keys, _ := f.keysAndPublic(t)
	return keys
}

// keysAndPublic reads the keys and the balancers' public keys from the file that t names; nil if it names none. Errors
// never contain a key.
func (f *files) keysAndPublic(t text) ([][]byte, []ed25519.PublicKey) {
	if !t.Set || t.Bad {
		return nil, nil
	}
	if keys, _, err := parseKeys([]byte(t.V)); err == nil && len(keys) == 1 {
		if data, err := f.read(t.V); err != nil && data == nil {
			t.At.secret = true // do not show the key again
			f.add(t.At, "this is a key, and the name of a file that holds it is needed", "write the key into a file such as gossip.key, then chmod 600 gossip.key")
			return nil, nil
		}
	}
	data, err := f.text(t.V)
	if err != nil {
		f.add(t.At, fmt.Sprintf("cannot read the key file: %v", withoutPath(err)), readRemedy(t.V, err))
		return nil, nil
	}
	if len(data) > maxKeyFile {
		f.add(t.At, fmt.Sprintf("the key file %s is larger than %d bytes", t.V, maxKeyFile), "is it a key file at all?")
		return nil, nil
	}
	keys, public, err := parseKeys(data)
	if err != nil {
		f.add(t.At, fmt.Sprintf("the key file %s: %v", t.V, err), "each line is the base64 text of 16, 24 or 32 bytes, as made by: tandem keygen")
		return nil, nil
	}
	return keys, public
}

// withoutPath removes "open PATH:" from an error, since the line above it already shows the path.
func withoutPath(err error) error {
	if perr, ok := errors.AsType[*fs.PathError](err); ok {
		return perr.Err
	}
	return err
}

// readRemedy says what to do about a file that cannot be read. Its command names the path that was tried, since a name in the
// configuration is relative to that file, and not to the user's folder.
func readRemedy(path string, err error) string {
	if tried, ok := errors.AsType[*fs.PathError](err); ok {
		path = tried.Path
	}
	switch {
	case errors.Is(err, errTooOpen) && mount.Of(path) != mount.Plain:
		return "on the host, change the file that is mounted here: chmod o-rwx FILE"
	case errors.Is(err, errTooOpen):
		return "chmod 600 " + path
	case errors.Is(err, fs.ErrNotExist):
		return "make one: tandem keygen " + path
	default:
		return deniedRemedy(err)
	}
}

// parseKeys reads base64 keys, one on each line. It skips empty lines and comments, which begin with #. The first key
// is the primary one.
func parseKeys(data []byte) ([][]byte, []ed25519.PublicKey, error) {
	var (
		keys   [][]byte
		public []ed25519.PublicKey
	)
	number := 0
	for line := range bytes.Lines(data) {
		number++
		s := textfile.Trim(string(line))
		if s == "" || s[0] == '#' {
			continue
		}
		if words := strings.Fields(s); words[0] == publicKeyPrefix {
			key, err := parsePublic(strings.Join(words[1:], ""))
			if err != nil {
				return nil, nil, fmt.Errorf("line %d: %w", number, err)
			}
			if public = append(public, key); len(public) > maxKeys {
				return nil, nil, fmt.Errorf("holds more than %d keys of balancers", maxKeys)
			}
			continue
		}
		key, err := base64.StdEncoding.DecodeString(s)
		var bad base64.CorruptInputError
		if errors.As(err, &bad) && int(bad) < len(s) { // a single character reveals nothing about the key
			r, _ := utf8.DecodeRuneInString(s[bad:])
			return nil, nil, fmt.Errorf("line %d is not base64: its character %d is %q", number, utf8.RuneCountInString(s[:bad])+1, r)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("line %d is not base64: its end is missing", number)
		}
		if n := len(key); n != 16 && n != 24 && n != 32 {
			return nil, nil, fmt.Errorf("line %d is a key of %d bytes, not of 16, 24 or 32", number, n)
		}
		if keys = append(keys, key); len(keys) > maxKeys {
			return nil, nil, fmt.Errorf("holds more than %d keys", maxKeys)
		}
	}
	if len(keys) == 0 {
		return nil, nil, errors.New("holds no key")
	}
	return keys, public, nil
}

// sharedKey returns the index of the first key in a that is in b too, or -1.
func sharedKey(a, b [][]byte) int {
	for i, x := range a {
		for _, y := range b {
			if subtle.ConstantTimeCompare(x, y) == 1 {
				return i
			}
		}
	}
	return -1
}

// secretsFor derives a secret for a purpose from each of the balancer keys. The balancer keys cannot be derived from
// the secrets. So the proxy may know them, and still cannot move a VIP.
func secretsFor(purpose string, balancerKeys [][]byte) (secrets [][]byte) {
	for _, key := range balancerKeys {
		s, err := hkdf.Key(sha256.New, key, nil, purpose, sha256.Size)
		if err != nil {
			panic(err) // only for an impossible length
		}
		secrets = append(secrets, s)
	}
	return secrets
}

// WriteKeys creates both keys that a cluster needs, in two new files as [WriteKey] does. The gossip key's file also
// contains the public key that shows agents who is a balancer.
func WriteKeys(gossip, balancer string) error {
	if err := WriteKey(balancer); err != nil {
		return err
	}
	keys, err := ReadKeys("--balancer-key-file", balancer)
	if err == nil {
		err = WriteKey(gossip, "# By this, agents know balancers that ask for their log. It is no secret.", PublicLine(keys[0]))
	}
	if err != nil {
		return fmt.Errorf("%w (%s was made)", err, balancer)
	}
	return nil
}

// WriteKey creates a key of 32 bytes in a new file that only its owner may read, followed by the lines in more. It
// never changes an existing file.
func WriteKey(path string, more ...string) error {
	var key [32]byte
	rand.Read(key[:]) // never fails
	return writeKeyFile(path, append([]string{base64.StdEncoding.EncodeToString(key[:])}, more...))
}

func writeKeyFile(path string, lines []string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s is there already, and is left as it is; name another file, or remove it if nobody uses it", path)
	}
	if err != nil {
		return fmt.Errorf("write a key: %w", err)
	}
	_, err = fmt.Fprintln(f, strings.Join(lines, "\n"))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		os.Remove(path)
		return fmt.Errorf("write a key: %w", err)
	}
	return nil
}

// publicKeyPrefix begins the line of a gossip key file with a public key of the balancers.
const publicKeyPrefix = "balancer"

// ProofKey derives a signing key from a balancer key; nil for nil. With it, balancers prove their identity to agents,
// and to each other when they give orders. It has no other use, and the balancer key cannot be derived from it.
func ProofKey(balancerKey []byte) ed25519.PrivateKey {
	if balancerKey == nil {
		return nil
	}
	seed, err := hkdf.Key(sha256.New, balancerKey, nil, "tandem: a balancer asks an agent, 1", ed25519.SeedSize)
	if err != nil {
		panic(err) // only if the seed were longer than 8 KiB
	}
	return ed25519.NewKeyFromSeed(seed)
}

// PublicLine returns the line for gossip key files that lets agents recognise balancers with this balancerKey. It is
// not a secret.
func PublicLine(balancerKey []byte) string {
	public := ProofKey(balancerKey).Public().(ed25519.PublicKey)
	return publicKeyPrefix + " " + base64.StdEncoding.EncodeToString(public)
}

// parsePublic parses the text after publicKeyPrefix.
func parsePublic(s string) (ed25519.PublicKey, error) {
	key, err := base64.StdEncoding.DecodeString(s)
	if err != nil || len(key) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("%q is not followed by the base64 text of %d bytes", publicKeyPrefix, ed25519.PublicKeySize)
	}
	return key, nil
}
