package traefik

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
)

// Prefix begins all of Traefik's labels, in any case.
const Prefix = "traefik."

// Limits of a [Document].
const (
	MaxDocument = 40 << 10 // bytes, encoded
	maxLabels   = 500
	maxApps     = 16
	maxAliases  = 32
)

const documentVersion = 1

// Document is what balancers need to know about a container.
type Document struct {
	Version int               `json:"version"`
	Name    string            `json:"name"`              // of its default service, and the host of a router without a rule
	Project string            `json:"project,omitempty"` // in Compose
	Aliases []string          `json:"aliases,omitempty"` // names by which other containers reach it
	Labels  map[string]string `json:"labels"`            // those with Prefix
	Apps    []App             `json:"apps,omitempty"`    // one for each app that its agent announces, in that order
	Problem string            `json:"problem,omitempty"` // why a service has no app
	Static  *Static           `json:"static,omitempty"`  // of the Traefik on its host; nil: its agent knows of none

	Host          string `json:"host,omitempty"`           // identifies the Docker engine, for a [Memory]
	IgnoresStatic bool   `json:"ignores_static,omitempty"` // the operator has lifted the settings of Traefik on that host
}

// App says what an announced app stands for.
type App struct {
	Service string `json:"service,omitempty"` // empty: none
	Port    uint16 `json:"port"`              // in the container
}

// Encode returns the form that is sent, or an error if the document exceeds a limit.
func (d Document) Encode() ([]byte, error) {
	d.Version, d.Aliases = documentVersion, d.Aliases[:min(len(d.Aliases), maxAliases)]
	data, err := json.Marshal(d)
	if err != nil {
		return nil, err
	}
	return data, d.within(len(data))
}

func (d *Document) within(size int) error {
	if size > MaxDocument || len(d.Labels) > maxLabels || len(d.Apps) > maxApps || len(d.Aliases) > maxAliases || len(d.Static.entrypoints()) > maxEntrypoints {
		return fmt.Errorf("it has %d of Traefik's labels with %d bytes, and %d services; the limits are %d, %d and %d",
			len(d.Labels), size, len(d.Apps), maxLabels, MaxDocument, maxApps)
	}
	return nil
}

// Sum identifies an encoded document.
func Sum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:16])
}

// Decode reads an encoded document, and its labels.
func Decode(data []byte) (*Definition, error) {
	var d Document
	if err := d.within(len(data)); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, &d); err != nil {
		return nil, fmt.Errorf("the labels are malformed: %w", err)
	}
	if d.Version != documentVersion {
		return nil, fmt.Errorf("the labels come in version %d, and this balancer knows %d", d.Version, documentVersion)
	}
	if err := d.within(len(data)); err != nil {
		return nil, err
	}
	return Parse(d), nil
}

// Normalize makes a name of letters, digits and dashes, as Traefik does for a default service.
func Normalize(name string) string {
	return strings.Join(strings.FieldsFunc(name, func(r rune) bool { return !isAlphanumeric(r) }), "-")
}

func isAlphanumeric(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}

// isName reports whether s can name a router, a service or a middleware.
func isName(s string) bool {
	return s != "" && len(s) <= 200 && !strings.ContainsFunc(s, func(r rune) bool { return !isAlphanumeric(r) && r != '-' && r != '_' })
}
