package ipc

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// ofControl are the fields of pools and backends that no proxy sets.
var ofControl = []string{"Pool.MoreUp", "Pool.Live", "Pool.Recent", "Pool.AppsDown", "Backend.Recent", "Pool.Override", "Pool.Expected", "Pool.Minimum", "Pool.InMaintenance", "Backend.Name", "Backend.Why", "Backend.ZeroWeight", "Backend.Live", "Backend.Override", "Backend.DownTime", "Backend.Orphan"}

// fillFields gives each field a value of its own, so that a field that is new in package status cannot get lost.
func fillFields(t testing.TB, v reflect.Value, n *int) {
	*n++
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(int64(*n)<<24, int64(*n))
	case *netip.AddrPort:
		*p = netip.MustParseAddrPort([]string{"192.0.2.1:80", "[2001:db8::1]:443", "[fe80::1%eth0]:1"}[*n%3])
	case *map[string]uint64:
		*p = map[string]uint64{"zero": 0, fmt.Sprint(*n): uint64(*n)}
	case *string, *status.CheckStage, *status.BackendState, *status.CheckCause:
		v.SetString(fmt.Sprint("text ", *n))
	case *bool:
		*p = true
	case *uint64:
		*p = uint64(*n) << 40
	case *int, *int64, *time.Duration:
		v.SetInt(int64(-*n))
	default:
		switch v.Kind() {
		case reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 3, 3))
			for i := range v.Len() {
				fillFields(t, v.Index(i), n)
			}
		case reflect.Struct:
			for i := range v.NumField() {
				if !slices.Contains(ofControl, v.Type().Name()+"."+v.Type().Field(i).Name) {
					fillFields(t, v.Field(i), n)
				}
			}
		default:
			t.Fatalf("no value for a %v", v.Type())
		}
	}
}

func fullState(t testing.TB) ProxyState {
	s := ProxyState{Up: 1, Total: 2, Listed: true, Frontends: []status.Frontend{{Name: "http", Requests: 3}}}
	fillFields(t, reflect.ValueOf(&s.Pools).Elem(), new(int))
	last := s.Pools[2].Backends[2]
	s.Pools = append(s.Pools, s.Pools[2], status.Pool{}, status.Pool{Backends: []status.Backend{last, last, {}, {Reason: "it said \xff"}}})
	return s
}

func packed(s ProxyState) *PackedState {
	out := &PackedState{ProxyState: s}
	out.Pools = nil
	for i := range s.Pools {
		out.AddPool(&s.Pools[i])
		for j := range s.Pools[i].Backends {
			out.AddBackend(&s.Pools[i].Backends[j])
		}
	}
	return out
}

func TestAPackedStateArrivesAsItsJSONWould(t *testing.T) {
	var arrived [2][]byte
	for i, m := range []Message{new(fullState(t)), packed(fullState(t))} {
		e, err := Encode(m)
		if err != nil {
			t.Fatal(err)
		}
		got, err := decode(newMessage(e.Kind), e.Body)
		if err != nil {
			t.Fatal(err)
		}
		if arrived[i], err = json.Marshal(got.(*ProxyState)); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(arrived[0], arrived[1]) {
		t.Errorf("as JSON:\n%s\npacked:\n%s", arrived[0], arrived[1])
	}
}

func TestAnUnpackedStateHasWhatWasPacked(t *testing.T) {
	want, _ := json.Marshal(fullState(t))
	if got, err := json.Marshal(packed(fullState(t)).Unpacked()); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}

func TestACutPackedStateIsRefused(t *testing.T) {
	body, err := packed(fullState(t)).pack()
	if err != nil {
		t.Fatal(err)
	}
	for n := range body {
		if _, err := unpackState(body[:n]); err == nil {
			t.Fatalf("%d of %d bytes were accepted", n, len(body))
		}
	}
}

func TestAnIdleBackendNeedsOneAllocationOnItsWay(t *testing.T) {
	const n = 1000
	s, zeros := ProxyState{Total: n, Pools: []status.Pool{{Name: "web"}}}, map[string]uint64{"2xx": 0}
	for i := range n {
		s.Pools[0].Backends = append(s.Pools[0].Backends, status.Backend{
			ID: fmt.Sprint("app", i), Addr: netip.MustParseAddrPort("192.0.2.1:80"), State: "up", Since: time.Now(), Status: zeros, ErrorsBy: zeros,
		})
	}
	allocs := testing.AllocsPerRun(5, func() {
		body, err := packed(s).pack()
		if err == nil {
			_, err = unpackState(body)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	if allocs > n*3/2 {
		t.Errorf("%.0f allocations for %d backends", allocs, n)
	}
}

func FuzzUnpackState(f *testing.F) {
	body, err := packed(fullState(f)).pack()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		s, err := unpackState(body)
		if err != nil {
			return
		}
		again, err := packed(ProxyState{Pools: s.Pools}).pack()
		if err == nil {
			_, err = unpackState(again)
		}
		if err != nil {
			t.Errorf("what was read cannot be sent on: %v", err)
		}
	})
}
