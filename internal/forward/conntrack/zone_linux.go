package conntrack

import (
	"errors"
	"io"
	"time"

	"golang.org/x/sys/unix"
)

// SetZoneLiberal does [Table.SetLiberal] for all TCP entries of a zone other than the default one. It pauses as List does.
func (t *Table) SetZoneLiberal(zone uint16) error {
	d, err := OpenDump()
	if err != nil {
		return err
	}
	defer d.Close()
	var refused error
	each := func(body []byte) {
		var top attributes
		top.parse(body[min(familyHeader, len(body)):])
		proto, from, to := parseTuple(top[attrOriginal])
		if proto != unix.IPPROTO_TCP || number(top[attrZone]) != uint64(zone) {
			return
		}
		t.about(Flow{Client: from, Service: to}, msgNew, unix.NLM_F_ACK)
		t.request.uint16(attrZone, zone)
		t.request.tcp(Entry{})
		if err := t.do(); refused == nil && !errors.Is(err, ErrNotFound) {
			refused = err
		}
	}
	for {
		if err := d.nextMessages(each); err == io.EOF {
			return refused
		} else if err != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}
