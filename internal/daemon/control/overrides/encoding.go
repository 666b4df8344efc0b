package overrides

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

// overridesHeader begins the stored form: a line with a checksum, and then JSON.
const overridesHeader = "tandem backends 1 "

func encodeOverrides(list []Override) []byte {
	body, err := json.Marshal(list)
	if err != nil { // cannot happen: there are only texts, numbers and times
		panic(err)
	}
	return append(fmt.Appendf(nil, "%s%08x\n", overridesHeader, crc32.ChecksumIEEE(body)), body...)
}

// storedOverride is an element of the stored list. Releases up to 1.6 store at most 128 elements, and all further overrides
// within the first one.
type storedOverride struct {
	Override
	More []Override `json:"more"`
}

var errOverrides = errors.New("no list of backends set by hand")

// decodeOverrides reads the result of encodeOverrides. An empty b means that nothing was stored yet.
func decodeOverrides(b []byte) ([]Override, error) {
	b = bytes.TrimRight(b, "\x00")
	if len(b) == 0 {
		return nil, nil
	}
	head, body, _ := bytes.Cut(b, []byte("\n"))
	var stored []storedOverride
	if string(head) != fmt.Sprintf("%s%08x", overridesHeader, crc32.ChecksumIEEE(body)) || json.Unmarshal(body, &stored) != nil {
		return nil, errOverrides
	}
	var list []Override
	for _, h := range stored {
		list = append(append(list, h.Override), h.More...)
	}
	if len(list) > maxOverrides {
		return nil, errOverrides
	}
	return list, nil
}
