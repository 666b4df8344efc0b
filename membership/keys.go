package membership

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"
)

// KeyHolder lists the gossip keys of one member, by their fingerprints.
type KeyHolder struct {
	Name string
	Addr netip.AddrPort
	Keys []string // the first key encrypts; empty if the member's gossip is not encrypted, or it did not answer
	Kept bool     // the member keeps these keys across a restart; if false, it reverts to its key file
	Err  error    // why the member did not answer, or did not carry out the command
}

// KeyReport lists the keys of every live member, including this one, sorted by name. Failed members were not asked. If
// they come back, they have the keys that they had before.
type KeyReport struct {
	Holders []KeyHolder
	Failed  []string
}

// failures returns the members that did not carry out the command, each with the reason.
func (r KeyReport) failures() string {
	var all []string
	for _, h := range r.Holders {
		if h.Err != nil {
			all = append(all, h.Name+": "+h.Err.Error())
		}
	}
	return strings.Join(all, "; ")
}

// ErrKeyOrder means that a step of a key rotation came too early, and would cut members off. Nothing was changed.
var ErrKeyOrder = errors.New("membership: keys are added everywhere, then used everywhere, then the old one is removed")

// ListKeys asks every live member for its gossip keys. Members only answer balancers. Members that do not answer delay
// the return by 6 s for every 32 of them, unless ctx ends first; the report names those members. The only error is
// ErrNotEncrypted.
func (c *Cluster) ListKeys(ctx context.Context) (KeyReport, error) {
	if fingerprints, _ := c.ring.list(); len(fingerprints) == 0 {
		return KeyReport{}, ErrNotEncrypted
	}
	return c.keysEverywhere(ctx, cmdListKeys, nil), nil
}

// AddKey makes every live member accept key (16, 24 or 32 bytes), in addition to its other keys, and returns the key's
// fingerprint. After an error some members do not have the key; the error and the report name them, and AddKey can be
// repeated.
func (c *Cluster) AddKey(ctx context.Context, key []byte) (string, KeyReport, error) {
	if err := c.changeRing(c.cfg.Name, cmdAddKey, key); err != nil {
		return "", KeyReport{}, fmt.Errorf("membership: the key is not added: %w", err)
	}
	r := c.keysEverywhere(ctx, cmdAddKey, key)
	if wrong := r.failures(); wrong != "" {
		return fingerprint(key), r, fmt.Errorf("membership: not every member has the key yet: %s; add it again", wrong)
	}
	return fingerprint(key), r, nil
}

// UseKey makes every live member encrypt with the key of that fingerprint; this member changes last. If a member does
// not have the key, it could not read the others any more. Then UseKey changes nothing and returns ErrKeyOrder.
func (c *Cluster) UseKey(ctx context.Context, print string) (KeyReport, error) {
	r, err := c.ListKeys(ctx)
	if err != nil {
		return r, err
	}
	var lack []string
	for _, h := range r.Holders {
		switch {
		case h.Err != nil:
			lack = append(lack, h.Name+" ("+h.Err.Error()+")")
		case !slices.Contains(h.Keys, print):
			lack = append(lack, h.Name)
		}
	}
	if len(lack) > 0 {
		return r, fmt.Errorf("%w: these members are not known to hold %s: %s; add the key first", ErrKeyOrder, print, strings.Join(lack, ", "))
	}
	r = c.keysEverywhere(ctx, cmdUseKey, []byte(print))
	if err := c.changeRing(c.cfg.Name, cmdUseKey, []byte(print)); err != nil {
		return r, fmt.Errorf("membership: %s itself: %w", c.cfg.Name, err)
	}
	c.addOwnKeys(&r)
	if wrong := r.failures(); wrong != "" {
		return r, fmt.Errorf("membership: not every member uses the key yet: %s; use it again", wrong)
	}
	return r, nil
}

// RemoveKey makes every live member reject the key of that fingerprint. If a member still encrypts with that key, or
// does not answer, RemoveKey changes nothing and returns ErrKeyOrder. A failed member that has only the removed key
// must be given a newer key before it can come back.
func (c *Cluster) RemoveKey(ctx context.Context, print string) (KeyReport, error) {
	r, err := c.ListKeys(ctx)
	if err != nil {
		return r, err
	}
	var using []string
	known := false
	for _, h := range r.Holders {
		switch {
		case h.Err != nil:
			using = append(using, h.Name+" ("+h.Err.Error()+")")
		case len(h.Keys) > 0 && h.Keys[0] == print:
			using = append(using, h.Name)
		}
		known = known || slices.Contains(h.Keys, print)
	}
	switch {
	case len(using) > 0:
		return r, fmt.Errorf("%w: these members may still encrypt with %s: %s; use another key first", ErrKeyOrder, print, strings.Join(using, ", "))
	case !known:
		return r, fmt.Errorf("membership: nobody holds a key %s", print)
	}
	if err := c.changeRing(c.cfg.Name, cmdRemoveKey, []byte(print)); err != nil {
		return r, fmt.Errorf("membership: %s itself: %w", c.cfg.Name, err)
	}
	r = c.keysEverywhere(ctx, cmdRemoveKey, []byte(print))
	if wrong := r.failures(); wrong != "" {
		return r, fmt.Errorf("membership: not every member has dropped the key: %s; remove it again", wrong)
	}
	return r, nil
}

// keysEverywhere sends a command about keys to all other members, and adds this member's keys to the report.
func (c *Cluster) keysEverywhere(ctx context.Context, op byte, body []byte) KeyReport {
	targets := c.targets()
	r := KeyReport{Holders: make([]KeyHolder, len(targets), len(targets)+1)}
	c.sendCommandToAll(ctx, targets, op, body, func(i int, rep report, err error) {
		h := KeyHolder{Name: targets[i].name, Addr: targets[i].addr, Err: err}
		if keys, kept, bad := decodeKeyList(rep.body); bad == nil {
			h.Keys, h.Kept = keys, kept
		} else if err == nil {
			h.Err = bad
		}
		r.Holders[i] = h
	})
	r.Holders = append(r.Holders, KeyHolder{Name: c.cfg.Name, Addr: c.addr})
	slices.SortStableFunc(r.Holders, func(a, b KeyHolder) int { return strings.Compare(a.Name, b.Name) })
	c.addOwnKeys(&r)
	for _, m := range c.Members() {
		if m.State == StateFailed {
			r.Failed = append(r.Failed, m.Name)
		}
	}
	return r
}

// addOwnKeys adds this member's keys to r.
func (c *Cluster) addOwnKeys(r *KeyReport) {
	for i := range r.Holders {
		if h := &r.Holders[i]; h.Addr == c.addr && h.Name == c.cfg.Name {
			h.Keys, h.Kept = c.ring.list()
		}
	}
}

// changeRing applies a key command of the member called from to this member's keys. It logs only the key's fingerprint.
func (c *Cluster) changeRing(from string, op byte, body []byte) error {
	var err error
	print, did := string(body), ""
	switch op {
	case cmdListKeys:
		return nil
	case cmdAddKey:
		print, did = fingerprint(body), "gossip key added"
		err = c.ring.add(body)
	case cmdUseKey:
		did = "gossip key in use"
		err = c.ring.use(print)
	case cmdRemoveKey:
		did = "gossip key removed"
		err = c.ring.remove(print)
	}
	if err != nil {
		c.log.Warn("a command about gossip keys failed", "from", from, "err", err)
		return err
	}
	c.log.Info(did, "key", print, "from", from)
	return nil
}

// encodeKeyList encodes a member's keys: a flag byte, followed by the fingerprints. The flag is 1 if the keys survive a
// restart.
func encodeKeyList(fingerprints []string, kept bool) []byte {
	b := []byte{0}
	if kept {
		b[0] = 1
	}
	for _, f := range fingerprints {
		raw, _ := hex.DecodeString(f)
		b = append(b, raw...)
	}
	return b
}

func decodeKeyList(b []byte) (fingerprints []string, kept bool, err error) {
	if len(b) == 0 || b[0] > 1 || (len(b)-1)%fingerprintSize != 0 || len(b)-1 > MaxKeys*fingerprintSize {
		return nil, false, errors.New("its response is not a list of keys")
	}
	for f := range slices.Chunk(b[1:], fingerprintSize) {
		fingerprints = append(fingerprints, hex.EncodeToString(f))
	}
	return fingerprints, b[0] == 1, nil
}

// MaxKeys is how many gossip keys a member can have: far more than a rotation needs.
const MaxKeys = 16

// fingerprintSize is the length of a fingerprint in bytes; as text it has twice as many characters.
const fingerprintSize = 8

// fingerprint identifies a key without revealing it. Only fingerprints are printed, logged and sent. Keys are random,
// so a key cannot be guessed from its fingerprint.
func fingerprint(key []byte) string {
	sum := sha256.Sum256(append([]byte("tandem gossip key\n"), key...))
	return hex.EncodeToString(sum[:fingerprintSize])
}

// Fingerprints returns the fingerprints of the keys, as a [KeyHolder] lists them.
func Fingerprints(keys [][]byte) (all []string) {
	for _, k := range keys {
		all = append(all, fingerprint(k))
	}
	return all
}

// OwnKeys returns what [Cluster.ListKeys] reports for this member, without asking any other.
func (c *Cluster) OwnKeys() KeyHolder {
	h := KeyHolder{Name: c.cfg.Name, Addr: c.addr}
	h.Keys, h.Kept = c.ring.list()
	return h
}

// ring has this member's gossip keys, and the file that keeps them across restarts.
type ring struct {
	readErr  error           // why the file could not be read at the start
	nextKeys func() [][]byte // Config.NextKeys

	mu   sync.Mutex          // held by each change, its write to the file included
	keys *memberlist.Keyring // nil: gossip is not encrypted
	file *os.File            // Config.RingFile; if it is nil, changes of the keys are lost at a restart
	base [sha256.Size]byte   // the hash of Config.Keys, stored to detect after a restart that they have changed
	seq  uint64              // the sequence number of the newest slot in the file
	kept bool                // these keys will survive a restart
}

// openRing returns the ring with which this member starts. keys are Config.Keys. If they are the same as when file was
// written, the ring has the keys stored in file. Otherwise the operator has changed Config.Keys, and the ring has
// those.
//
// In one case it has both: keys are a subset of the stored keys, but lack the stored encrypting key. Other members may
// still encrypt with that key, so the stored keys are kept for decryption.
//
// If the file had any content, note explains the choice for the log.
func openRing(keys [][]byte, file *os.File) (r *ring, note string) {
	r = &ring{file: file, kept: true}
	if len(keys) == 0 {
		return r, ""
	}
	r.base = ringBase(keys)
	if file != nil {
		state, err := readRing(file)
		r.seq, r.readErr = state.seq, err
		switch {
		case err != nil:
			note = fmt.Sprintf("the stored gossip keys cannot be read (%v); using those of the key file", err)
		case state.seq > 0 && state.base == r.base:
			keys, note = state.keys, "using the gossip keys as they were rotated"
		case state.seq > 0 && includes(state.keys, keys...) && !includes(keys, state.keys[0]):
			keys = slices.Concat(keys, slices.DeleteFunc(state.keys, func(k []byte) bool { return includes(keys, k) }))
			note = "the key file lacks the gossip key that was in use; encrypting with the key file, and also accepting the rotated keys"
		case state.seq > 0:
			note = "the key file has changed since the gossip keys were rotated; using the key file"
		}
	}
	r.keys, _ = memberlist.NewKeyring(keys, keys[0]) // fails only on invalid keys, which Config.complete and readRing refuse
	return r, note
}

// list returns the fingerprints, with the encrypting key first. kept reports whether these keys will survive a restart.
// A changed key file makes kept false, unless its first key is the current encrypting key.
func (r *ring) list() (fingerprints []string, kept bool) {
	next := r.next()
	r.mu.Lock()
	defer r.mu.Unlock()
	overruled := r.keys != nil && len(next) > 0 && ringBase(next) != r.base && !bytes.Equal(next[0], r.keys.GetPrimaryKey())
	return r.fingerprints(), r.kept && !overruled
}

// next returns what Config.Keys will be after a restart, or nil if that is not known.
func (r *ring) next() [][]byte {
	if r.nextKeys == nil {
		return nil
	}
	return r.nextKeys()
}

func (r *ring) fingerprints() []string {
	if r.keys == nil {
		return nil
	}
	return Fingerprints(r.keys.GetKeys())
}

// Errors of a change to the ring. They never contain a key.
var (
	errNotEncrypted = errors.New("its gossip is not encrypted; give every member a key file and start it again")
	errRingFull     = fmt.Errorf("it already holds the maximum of %d keys; remove one", MaxKeys)
	errNotHeld      = errors.New("it does not hold that key; add it first")
	errPrimary      = errors.New("that key encrypts; use another one first")
)

// add adds a key for decryption.
func (r *ring) add(key []byte) error {
	if err := memberlist.ValidateKey(key); err != nil {
		return fmt.Errorf("a gossip key has 16, 24 or 32 bytes, not %d", len(key))
	}
	return r.change(func() error {
		if len(r.keys.GetKeys()) >= MaxKeys && r.find(fingerprint(key)) == nil {
			return errRingFull
		}
		return r.keys.AddKey(slices.Clone(key))
	})
}

// use makes the key of that fingerprint the encrypting one.
func (r *ring) use(print string) error {
	return r.change(func() error {
		key := r.find(print)
		if key == nil {
			return errNotHeld
		}
		return r.keys.UseKey(key)
	})
}

// remove removes a key. It is no error if the key is not there.
func (r *ring) remove(print string) error {
	return r.change(func() error {
		key := r.find(print)
		if key == nil {
			return nil
		}
		keys := r.keys.GetKeys()
		primary := keys[0]
		if bytes.Equal(key, primary) {
			return errPrimary
		}
		// Keyring.RemoveKey shifts the keys that follow the removed key, while other goroutines read the same slice
		// without the keyring's lock. So first make the key the last one, by moving each later key to the front with
		// UseKey. Meanwhile another key of the ring may encrypt for some microseconds. If a member cannot read such a
		// packet, it is lost like any other packet.
		for i := len(keys) - 1; !bytes.Equal(keys[i], key); i-- {
			_ = r.keys.UseKey(keys[i]) // cannot fail: the key is in the ring
		}
		if err := r.keys.RemoveKey(key); err != nil {
			return err
		}
		return r.keys.UseKey(primary)
	})
}

// change runs how, which changes the ring, and writes the ring to the file. If the file cannot be written, the change
// stays in effect, and the error says so.
func (r *ring) change(how func() error) error {
	next := r.next()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.keys == nil {
		return errNotEncrypted
	}
	before, base := r.fingerprints(), r.base
	// If the ring already holds all keys of the key file, this change is newer than that file. Record the file's hash,
	// so that a restart prefers the stored ring to the key file.
	if len(next) > 0 && includes(r.keys.GetKeys(), next...) {
		base = ringBase(next)
	}
	if err := how(); err != nil {
		return err
	}
	if slices.Equal(before, r.fingerprints()) && base == r.base && r.kept {
		return nil
	}
	r.base, r.kept = base, r.file == nil && len(next) > 0 && r.holds(next)
	return r.keep()
}

// rebase records what Config.Keys will be after a restart. The keys in the ring stay as they are.
func (r *ring) rebase(keys [][]byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	base := ringBase(keys)
	if r.keys == nil || base == r.base && r.kept {
		return nil
	}
	r.base, r.kept = base, r.file == nil && r.holds(keys)
	return r.keep()
}

// keep writes the ring to the file, if there is one.
func (r *ring) keep() error {
	if r.file == nil {
		return nil
	}
	if err := writeRing(r.file, ringState{seq: r.seq + 1, base: r.base, keys: r.keys.GetKeys()}); err != nil {
		return fmt.Errorf("done, but the change could not be stored for its next start: %w", err)
	}
	r.seq++
	r.kept = true
	return nil
}

// holds says whether the ring consists of these keys, and the first one encrypts.
func (r *ring) holds(keys [][]byte) bool {
	if r.keys == nil || len(keys) == 0 {
		return r.keys == nil && len(keys) == 0
	}
	held := r.keys.GetKeys()
	return includes(held, keys...) && len(held) == len(keys) && bytes.Equal(held[0], keys[0])
}

// includes reports whether each of the keys is in the list.
func includes(list [][]byte, keys ...[]byte) bool {
	return !slices.ContainsFunc(keys, func(k []byte) bool {
		return !slices.ContainsFunc(list, func(h []byte) bool { return bytes.Equal(h, k) })
	})
}

func (r *ring) find(print string) []byte {
	for _, k := range r.keys.GetKeys() {
		if fingerprint(k) == print {
			return k
		}
	}
	return nil
}

// ringBase returns a hash that identifies a list of keys.
func ringBase(keys [][]byte) [sha256.Size]byte {
	h := sha256.New()
	for _, k := range keys {
		sum := sha256.Sum256(k)
		h.Write(sum[:])
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// A ring file has two slots of ringSlot bytes, which are written in turn. So after a crash during a write the other
// slot is still intact. (Writing a new file and renaming it is not possible: this process may not create or rename
// files.) A slot contains, in this order:
//   - the line ringHead;
//   - a sequence number that grows with each write (8 bytes);
//   - the ringBase of the configured keys (32 bytes);
//   - the number of keys (1 byte);
//   - for each key, its length (1 byte) and the key;
//   - the SHA-256 of all the above.
const (
	ringSlot = 1024
	ringHead = "tandem ring 1\n"
)

// ringState is the content of a slot.
type ringState struct {
	seq  uint64 // grows with each write; 0 means that nothing is stored
	base [sha256.Size]byte
	keys [][]byte
}

func encodeRing(s ringState) []byte {
	b := binary.BigEndian.AppendUint64([]byte(ringHead), s.seq)
	b = append(append(b, s.base[:]...), byte(len(s.keys)))
	for _, k := range s.keys {
		b = append(append(b, byte(len(k))), k...)
	}
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// decodeRing reads a slot, and ignores what follows it. Its errors reveal nothing of the content.
func decodeRing(slot []byte) (ringState, error) {
	var s ringState
	rest, ok := bytes.CutPrefix(slot, []byte(ringHead))
	if !ok || len(rest) < 8+len(s.base)+1 {
		return s, errors.New("it is not a list of gossip keys")
	}
	s.seq = binary.BigEndian.Uint64(rest)
	rest = rest[8:]
	rest = rest[copy(s.base[:], rest):]
	n := int(rest[0])
	rest = rest[1:]
	if s.seq == 0 || n == 0 || n > MaxKeys {
		return ringState{}, errors.New("it is not a list of gossip keys")
	}
	for range n {
		if len(rest) == 0 || int(rest[0]) > len(rest)-1 {
			return ringState{}, errors.New("it ends within a key")
		}
		key := rest[1 : 1+int(rest[0])]
		if memberlist.ValidateKey(key) != nil {
			return ringState{}, errors.New("a key in it has a wrong length")
		}
		s.keys, rest = append(s.keys, bytes.Clone(key)), rest[1+len(key):]
	}
	sum := sha256.Sum256(slot[:len(slot)-len(rest)])
	if !bytes.HasPrefix(rest, sum[:]) {
		return ringState{}, errors.New("it was only partly written")
	}
	return s, nil
}

// readRing returns the newest intact slot, or the zero ringState if the file is empty.
func readRing(f *os.File) (ringState, error) {
	b, err := io.ReadAll(io.NewSectionReader(f, 0, 2*ringSlot))
	if err != nil || len(b) == 0 {
		return ringState{}, err
	}
	newest, err := decodeRing(b[:min(len(b), ringSlot)])
	if len(b) > ringSlot {
		if other, err2 := decodeRing(b[ringSlot:]); err2 == nil && other.seq > newest.seq {
			newest, err = other, nil
		} else if newest.seq > 0 {
			err = nil
		}
	}
	return newest, err
}

// writeRing writes s to the older slot, and waits until it is on the disk.
func writeRing(f *os.File, s ringState) error {
	slot := make([]byte, ringSlot)
	copy(slot, encodeRing(s))
	if _, err := f.WriteAt(slot, int64((s.seq+1)%2)*ringSlot); err != nil {
		return fmt.Errorf("write the gossip keys: %w", err)
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("write the gossip keys: %w", err)
	}
	return nil
}

// Keys returns the current gossip keys, with the encrypting key first, for another member that this process opens.
func (c *Cluster) Keys() [][]byte {
	if c.ring.keys == nil {
		return nil
	}
	c.ring.mu.Lock()
	defer c.ring.mu.Unlock()
	var all [][]byte
	for _, k := range c.ring.keys.GetKeys() {
		all = append(all, bytes.Clone(k))
	}
	return all
}
