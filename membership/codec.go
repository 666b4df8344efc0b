package membership

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/sys/siteid"
)

// The binary form of a member's announcement about itself: one version byte, then fields. Each field is a tag byte, the
// length of the value (uvarint) and the value. Unknown tags are skipped, so newer members may add fields. A change that
// an older member would misunderstand needs a new version byte.
const metaVersion = 2

const (
	fieldSeq     = iota + 1 // uvarint
	fieldFlags              // one byte
	fieldRole               // one byte
	fieldVersion            // text
	fieldAdvert             // 4 or 16 bytes of address, 2 of port, big endian
	fieldTag                // length of the key (uvarint), key, value; once per tag
	fieldApp                // once per app; see appendApp
	fieldConfig             // text
	fieldLabels             // text
	fieldSite               // see package siteid
	fieldVIP                // encoded like fieldAdvert; once per VIP
	fieldReason             // index of an app already decoded (one byte), then its Reason; once per app that has a Reason
	fieldFailing            // index of an app already decoded (one byte), then its Failing, encoded like fieldAdvert
)

const (
	flagLeaving    = 1 << iota // announcement.leaving
	flagUnattended             // Meta.Unattended
)

const (
	flagDrain        = 1 << iota // App.Drain
	flagWeightStated             // App.WeightStated
)

// announcement is what a member says about itself. Of all announcements that the member has made since it started, the
// one with the highest seq counts, whether it arrived by gossip or directly.
type announcement struct {
	meta Meta
	site siteid.ID
	seq  uint64
	// leaving marks the goodbye that Leave announces. It is needed because memberlist tells its delegates nothing that
	// distinguishes a member that left from one that failed.
	leaving bool
}

// encode returns the binary form, or an error such as ErrMetaTooLarge.
func (s announcement) encode() ([]byte, error) {
	m := s.meta
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("membership: meta cannot be announced: %w", err)
	}
	b := []byte{metaVersion}
	b = appendField(b, fieldSeq, binary.AppendUvarint(nil, s.seq))
	var flags byte
	if s.leaving {
		flags |= flagLeaving
	}
	if m.Unattended {
		flags |= flagUnattended
	}
	b = appendField(b, fieldFlags, []byte{flags})
	b = appendField(b, fieldRole, []byte{byte(m.Role)})
	b = appendField(b, fieldVersion, []byte(m.Version))
	b = appendField(b, fieldAdvert, addrBytes(m.AdvertAddr))
	b = appendField(b, fieldConfig, []byte(m.Config))
	b = appendField(b, fieldLabels, []byte(m.Labels))
	b = appendField(b, fieldSite, s.site.Append(nil))
	for _, k := range slices.Sorted(maps.Keys(m.Tags)) {
		v := binary.AppendUvarint(nil, uint64(len(k)))
		v = append(append(v, k...), m.Tags[k]...)
		b = appendField(b, fieldTag, v)
	}
	for _, a := range m.Apps {
		b = appendField(b, fieldApp, appendApp(nil, a))
	}
	for _, vip := range m.VIPs {
		b = appendField(b, fieldVIP, addrBytes(vip))
	}
	if len(b) > MaxMeta {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit of %d; shorten or drop tags, or announce fewer apps", ErrMetaTooLarge, len(b), MaxMeta)
	}
	return appendReasons(appendFailing(b, m.Apps), m.Apps), nil
}

// appendFailing appends a fieldFailing for each app whose Failing address is set. It leaves out the fields that would
// make b longer than MaxMeta.
func appendFailing(b []byte, apps []App) []byte {
	for i, a := range apps {
		if !a.Failing.IsValid() {
			continue
		}
		longer := appendField(b, fieldFailing, append([]byte{byte(i)}, addrBytes(a.Failing)...))
		if len(longer) <= MaxMeta {
			b = longer
		}
	}
	return b
}

// appendReasons appends as much of the apps' reasons as MaxMeta has room for.
func appendReasons(b []byte, apps []App) []byte {
	const head, more = 4, "…" // head is the field's overhead: the tag, two bytes of length, and the index
	for i, a := range apps {
		text := a.Reason
		if room := MaxMeta - len(b) - head; len(text) > room {
			if room <= len(more) {
				break
			}
			text = strings.ToValidUTF8(text[:room-len(more)], "") + more
		}
		if text != "" {
			b = appendField(b, fieldReason, append([]byte{byte(i)}, text...))
		}
	}
	return b
}

// appendField appends one field, unless its value is empty.
func appendField(b []byte, tag byte, value []byte) []byte {
	if len(value) == 0 {
		return b
	}
	b = append(b, tag)
	b = binary.AppendUvarint(b, uint64(len(value)))
	return append(b, value...)
}

// appendApp appends the flags of an app (one byte), its weight (uvarint), the length of its address (uvarint), the
// address, and the name of the pool.
func appendApp(b []byte, a App) []byte {
	var flags byte
	if a.Drain {
		flags |= flagDrain
	}
	if a.WeightStated {
		flags |= flagWeightStated
	}
	b = binary.AppendUvarint(append(b, flags), uint64(a.Weight))
	addr := addrBytes(a.Addr)
	b = append(binary.AppendUvarint(b, uint64(len(addr))), addr...)
	return append(b, a.Pool...)
}

func decodeApp(v []byte) (App, error) {
	if len(v) == 0 {
		return App{}, errors.New("app without flags")
	}
	weight, size := binary.Uvarint(v[1:])
	if size <= 0 || weight > MaxWeight {
		return App{}, errors.New("app's weight out of bounds")
	}
	addr, pool, ok := cutBytes(v[1+size:])
	if !ok {
		return App{}, errors.New("app ends within its address")
	}
	a := App{Pool: string(pool), Weight: int(weight), Drain: v[0]&flagDrain != 0, WeightStated: v[0]&flagWeightStated != 0}
	var err error
	if len(addr) > 0 {
		a.Addr, err = parseAddrBytes(addr)
	}
	return a, err
}

func addrBytes(a netip.AddrPort) []byte {
	if !a.IsValid() {
		return nil
	}
	return binary.BigEndian.AppendUint16(a.Addr().Unmap().AsSlice(), a.Port())
}

// decodeAnnouncement decodes an announcement. It never panics. Apart from unknown fields, which it skips, it accepts
// only what encode could have written.
func decodeAnnouncement(b []byte) (announcement, error) {
	var s announcement
	if len(b) > MaxMeta {
		return s, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrMetaTooLarge, len(b), MaxMeta)
	}
	if len(b) == 0 || b[0] != metaVersion {
		return s, fmt.Errorf("meta is not of version %d", metaVersion)
	}
	// seen marks the field tags read so far, to refuse duplicates. fieldTag, fieldApp, fieldVIP and all higher tags may
	// be repeated.
	var seen [fieldSite + 1]bool
	for b = b[1:]; len(b) > 0; {
		tag := b[0]
		value, rest, ok := cutBytes(b[1:])
		if !ok {
			return s, fmt.Errorf("meta ends within field %d", tag)
		}
		repeatable := tag == fieldTag || tag == fieldApp || tag == fieldVIP
		if int(tag) < len(seen) && !repeatable {
			if seen[tag] {
				return s, fmt.Errorf("meta holds field %d twice", tag)
			}
			seen[tag] = true
		}
		if err := s.setField(tag, value); err != nil {
			return s, fmt.Errorf("meta field %d: %w", tag, err)
		}
		b = rest
	}
	return s, s.meta.check()
}

func (s *announcement) setField(tag byte, v []byte) (err error) {
	m := &s.meta
	switch tag {
	case fieldSeq:
		s.seq, err = uvarint(v)
	case fieldFlags:
		if len(v) != 1 {
			return errors.New("not one byte")
		}
		s.leaving, m.Unattended = v[0]&flagLeaving != 0, v[0]&flagUnattended != 0
	case fieldRole:
		if len(v) != 1 {
			return errors.New("not one byte")
		}
		m.Role = Role(v[0])
	case fieldVersion:
		m.Version = string(v)
	case fieldConfig:
		m.Config = string(v)
	case fieldLabels:
		m.Labels = string(v)
	case fieldSite:
		s.site, err = siteid.Parse(v)
	case fieldAdvert:
		m.AdvertAddr, err = parseAddrBytes(v)
	case fieldVIP:
		var vip netip.AddrPort
		vip, err = parseAddrBytes(v)
		m.VIPs = append(m.VIPs, vip)
	case fieldTag:
		key, value, ok := cutBytes(v)
		if _, twice := m.Tags[string(key)]; !ok || twice {
			return errors.New("bad or repeated tag")
		}
		if m.Tags == nil {
			m.Tags = make(map[string]string)
		}
		m.Tags[string(key)] = string(value)
	case fieldApp:
		if len(m.Apps) == MaxApps {
			return errors.New("too many apps")
		}
		var a App
		a, err = decodeApp(v)
		m.Apps = append(m.Apps, a)
	case fieldReason:
		if len(v) < 2 || int(v[0]) >= len(m.Apps) || m.Apps[v[0]].Reason != "" {
			return errors.New("bad or repeated reason")
		}
		m.Apps[v[0]].Reason = string(v[1:])
	case fieldFailing:
		if len(v) == 0 || int(v[0]) >= len(m.Apps) || m.Apps[v[0]].Failing.IsValid() {
			return errors.New("bad or repeated address of a failing app")
		}
		m.Apps[v[0]].Failing, err = parseAddrBytes(v[1:])
	}
	return err
}

// cutBytes cuts a length and a value of that length off the beginning of b.
func cutBytes(b []byte) (value, rest []byte, ok bool) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n > uint64(len(b)-size) {
		return nil, nil, false
	}
	b = b[size:]
	return b[:n], b[n:], true
}

func uvarint(v []byte) (uint64, error) {
	n, size := binary.Uvarint(v)
	if size <= 0 || size != len(v) {
		return 0, errors.New("not a number")
	}
	return n, nil
}

func parseAddrBytes(v []byte) (netip.AddrPort, error) {
	if len(v) < 2 {
		return netip.AddrPort{}, errors.New("not an address and port")
	}
	ip, ok := netip.AddrFromSlice(v[:len(v)-2])
	if !ok {
		return netip.AddrPort{}, errors.New("not an address and port")
	}
	return netip.AddrPortFrom(ip.Unmap(), binary.BigEndian.Uint16(v[len(v)-2:])), nil
}

// cleanText reports whether s is UTF-8 without control characters, so that it can be printed and logged anywhere.
func cleanText(s string) bool {
	if !utf8.ValidString(s) {
		return false
	}
	for _, r := range s {
		if unicode.IsControl(r) {
			return false
		}
	}
	return true
}

// maxName is the longest name of a member in bytes. With the suffix that newWireName adds, a name stays within 128
// bytes.
const maxName = 64

// checkName refuses names that could be confused with wire names, or that do not fit into a log line or a host name.
func checkName(name string) error {
	if name == "" {
		return errors.New("name is empty")
	}
	if len(name) > maxName {
		return fmt.Errorf("name %q is longer than %d bytes", name, maxName)
	}
	for _, r := range name {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '.', r == '_', r == '-':
		default:
			return fmt.Errorf("name %q holds %q; letters, digits, '.', '_' and '-' are allowed", name, r)
		}
	}
	return nil
}

// newWireName returns the wire name of a member that starts now. That is the member's node name in memberlist, and it
// differs after each restart. Two random characters distinguish hosts that start in the same millisecond.
func newWireName(name string, now time.Time) string {
	return name + "#" + strconv.FormatInt(now.UnixMilli(), 36) + "-" + rand.Text()[:2]
}

// parseWireName splits a wire name into the member's name and its start time, in Unix ms by the member's own clock.
func parseWireName(wire string) (name string, start int64, err error) {
	name, run, ok := strings.Cut(wire, "#")
	if !ok || len(run) > 16 {
		return "", 0, fmt.Errorf("%q is not the name of a Tandem member", wire)
	}
	if err := checkName(name); err != nil {
		return "", 0, err
	}
	stamp, random, ok := strings.Cut(run, "-")
	start, err = strconv.ParseInt(stamp, 36, 64)
	if !ok || err != nil || checkName(random) != nil {
		return "", 0, fmt.Errorf("%q is not the name of a Tandem member", wire)
	}
	return name, start, nil
}

// The format of direct messages: one byte for the kind, the length (uvarint) and the wire name of the sender, and the
// body. The body of framePush is an announcement in binary form.
const (
	framePayload = 1
	framePush    = 2
	frameRelay   = 3 // a request to relay a datagram
	frameAnswer  = 4 // the answer to a relayed datagram
	frameCommand = 5 // a command
	frameReport  = 6 // the result of a command
	frameProbe   = 7 // a request to probe the member whose wire name is the body
	frameAlive   = 8 // the reply to frameProbe, with the same body, if the member has answered
	frameSilent  = 9 // the reply to frameProbe, with the same body, if the member has not answered
)

func encodeFrame(kind byte, wire string, body []byte) []byte {
	b := appendField(nil, kind, []byte(wire))
	return append(b, body...)
}

func decodeFrame(b []byte) (kind byte, wire string, body []byte, err error) {
	if len(b) == 0 || b[0] < framePayload || b[0] > frameSilent {
		return 0, "", nil, errors.New("unknown kind of message")
	}
	from, body, ok := cutBytes(b[1:])
	if !ok {
		return 0, "", nil, errors.New("message ends within the sender's name")
	}
	if len(body) > MaxPayload {
		return 0, "", nil, fmt.Errorf("%w: %d bytes", ErrPayloadTooLarge, len(body))
	}
	if _, _, err := parseWireName(string(from)); err != nil {
		return 0, "", nil, err
	}
	return b[0], string(from), body, nil
}

// relayHead is the length of the request ID that precedes a relayed datagram or answer.
const relayHead = 8

// encodeRelay returns the body of a frameRelay: the request ID (8 bytes, big endian), the length of the target address
// (uvarint), that address encoded like fieldAdvert, and the datagram.
func encodeRelay(id uint64, to netip.AddrPort, datagram []byte) []byte {
	b := binary.BigEndian.AppendUint64(nil, id)
	addr := addrBytes(to)
	b = append(binary.AppendUvarint(b, uint64(len(addr))), addr...)
	return append(b, datagram...)
}

func decodeRelay(body []byte) (id uint64, to netip.AddrPort, datagram []byte, err error) {
	if len(body) < relayHead {
		return 0, to, nil, errors.New("relay request ends within its number")
	}
	addr, datagram, ok := cutBytes(body[relayHead:])
	if !ok {
		return 0, to, nil, errors.New("relay request ends within its address")
	}
	if to, err = parseAddrBytes(addr); err != nil {
		return 0, to, nil, err
	}
	if !reachable(to) || len(datagram) == 0 || len(datagram) > MaxRelay {
		return 0, to, nil, fmt.Errorf("%d bytes cannot be relayed to %v", len(datagram), to)
	}
	return binary.BigEndian.Uint64(body), to, datagram, nil
}

// encodeAnswer returns the body of a frameAnswer: the request ID and the answering datagram.
func encodeAnswer(id uint64, datagram []byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, id), datagram...)
}

func decodeAnswer(body []byte) (id uint64, datagram []byte, err error) {
	if len(body) <= relayHead || len(body) > relayHead+MaxRelay {
		return 0, nil, fmt.Errorf("relayed response of %d bytes", len(body))
	}
	return binary.BigEndian.Uint64(body), body[relayHead:], nil
}
