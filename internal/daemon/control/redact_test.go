package control

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/test/pinned"
)

// fieldsWithText lists the fields of type string below v that contain the word "text", as Type.Field.
func fieldsWithText(v reflect.Value, name string) (found []string) {
	switch v.Kind() {
	case reflect.String:
		if v.Type() == reflect.TypeFor[string]() && strings.Contains(v.String(), "text") {
			return []string{name}
		}
	case reflect.Pointer:
		return fieldsWithText(v.Elem(), name)
	case reflect.Slice, reflect.Map:
		for _, element := range v.Seq2() {
			found = append(found, fieldsWithText(element, name)...)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			found = append(found, fieldsWithText(value, v.Type().Name()+"."+field.Name)...)
		}
	}
	return found
}

// A new field that can quote a backend, a program, the configuration or a label, or name a user, belongs into redactStatus. Any
// other one belongs into the list.
func TestEachTextOfThePageIsPublicOrRedacted(t *testing.T) {
	c := pinned.Filled[status.Cluster]()
	s := c.Nodes[0].Status
	s.Node, s.Groups[0].ReasonKind = "lb1", "claim-failed"
	s.Pools[0].Backends[0].EjectedUntil = time.Time{}
	s.Outside[0] = status.Outside{Member: "text", App: "text", Pool: "text", Why: "text"}
	before, _ := json.Marshal(c)
	list, err := os.ReadFile("testdata/public-fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range fieldsWithText(reflect.ValueOf(redactCluster(c)), "") {
		if !slices.Contains(strings.Fields(string(list)), field) {
			t.Errorf("%s is neither redacted nor in testdata/public-fields.txt", field)
		}
	}
	if after, _ := json.Marshal(c); string(after) != string(before) {
		t.Error("the reports that operators see were changed, too")
	}
}

// The list has Backend.Why, Entry.Why and Reboot.Why, since they repeat names. They must not repeat what is redacted.
func TestSentencesOfThePageAreMadeFromRedactedFields(t *testing.T) {
	const secret = "s3cret"
	now := time.Now()
	s := &status.Status{Node: "lb1", Pools: []status.Pool{{Name: "web", Backends: []status.Backend{
		{ID: "web1", State: status.BackendDown, CheckedAt: now, Reason: "status 500: " + secret, Failure: status.CheckFailure{Stage: status.CheckResponse, Status: 500}},
		{ID: "web2", State: status.BackendMaint, Override: &status.Override{State: status.BackendMaint, Who: secret}},
	}}}, Config: status.Config{File: &status.File{State: status.FileBroken, Error: secret}}}
	addIdleReasons(s)
	newest := entries([]status.Entry{
		{Kind: timeline.KindState, To: "fault", Reason: "claim-failed", Detail: secret},
		{Kind: timeline.KindState, To: "fault", Reason: "foreign-owner", Detail: "02:00:00:00:00:01"},
	})
	c := status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb1", Status: s, Newest: newest, Reboot: status.Reboot{Why: secret}}}}
	page, _ := json.Marshal(redactCluster(c))
	for text, want := range map[string]bool{secret: false, "Its check fails: status 500.": true, "02:00:00:00:00:01": true} {
		if strings.Contains(string(page), text) != want {
			t.Errorf("the page has %q: %v, want %v:\n%s", text, !want, want, page)
		}
	}
}
