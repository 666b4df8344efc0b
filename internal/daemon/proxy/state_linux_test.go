package proxy

import (
	"reflect"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/lbcore"
)

// The status finds troubles by these flags, such as a server that is up but full.
func TestEachFlagOfABackendReachesTheStatus(t *testing.T) {
	for flag := range reflect.TypeFor[status.Backend]().Fields() {
		var snapshot lbcore.BackendSnapshot
		source := reflect.ValueOf(&snapshot).Elem().FieldByName(flag.Name)
		if source.Kind() != reflect.Bool {
			continue
		}
		source.SetBool(true)
		if !reflect.ValueOf(backendState(&snapshot)).FieldByName(flag.Name).Bool() {
			t.Errorf("the status lacks the flag %s", flag.Name)
		}
	}
}
