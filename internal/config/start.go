package config

import (
	"bytes"
	"errors"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// maxSingleEdits limits the edits that a start tries one by one, since each try parses the whole configuration.
const maxSingleEdits = 16

// LoadForStart returns the configuration that a balancer starts with. In place of each edit that cannot be used, it has
// the accepted contents, and [Config.Ignored] says why.
func LoadForStart(path string, view accepted.View, o Overrides) (*Config, error) {
	record, err := readRecord(path)
	if err != nil {
		return nil, err
	}
	read := func(reading accepted.Reading) (*Config, error) {
		cfg, err := load(path, record, reading)
		if err != nil {
			return nil, err
		}
		return cfg, cfg.Apply(o)
	}
	reading := record.Look(view)
	cfg, refusal := read(reading)
	if refusal == nil && !cfg.HasFallback {
		return cfg, nil
	}
	fallback, err := read(reading.As(accepted.Only))
	if err != nil || fallback.isOfAnotherSite(path) {
		if cfg != nil {
			cfg.HasFallback = false
		}
		return cfg, refusal
	}
	if refusal == nil {
		refusal = fallback.refuseCutLists(cfg)
	}
	if refusal == nil {
		return cfg, nil
	}

	try := func(refused map[string]string) (*Config, error) {
		cfg, err := read(reading.Without(refused))
		if err != nil {
			return nil, err
		}
		return cfg, fallback.refuseCutLists(cfg)
	}
	if cfg := withGoodEdits(fallback.singleEdits(reading), refusal, try); cfg != nil {
		return cfg, nil
	}
	// The cause is no edit, but the mode of a file, for example.
	fallback.Ignored = append(fallback.Ignored, accepted.Entry{Path: Absolute(path), Why: phrase.FirstLine(refusal.Error())})
	return fallback, nil
}

// IsText returns a function that reports whether a file of the draft is part of the configuration's text. That is the
// main file, the site files, and all files that a pattern newly finds or has lost. c is the accepted configuration.
func (c *Config) IsText() func(accepted.Entry) bool {
	texts := map[string]bool{Absolute(c.Path): true}
	for _, name := range c.siteFiles {
		texts[Resolve(c.Path, name)] = true
	}
	return func(e accepted.Entry) bool { return texts[e.Path] || e.IsNewOrDeleted() }
}

// singleEdits returns the paths of the edited files, in groups that a start takes or leaves as a whole. The text is one
// group: a rule that has moved from one file to another must not get lost because of a typo in the second.
func (c *Config) singleEdits(reading accepted.Reading) (edits [][]string) {
	isText := c.IsText()
	var texts []string
	for _, e := range reading.Entries {
		switch {
		case e.State != accepted.Edited:
		case isText(e):
			texts = append(texts, e.Path)
		default:
			edits = append(edits, []string{e.Path})
		}
	}
	if texts != nil {
		edits = append(edits, texts)
	}
	slices.SortFunc(edits, slices.Compare)
	return edits
}

// withGoodEdits returns the configuration with those edits that can be used, or nil. A typo must not bring back a key or
// a token that was replaced at the same time. try loads all edits but the refused ones.
func withGoodEdits(edits [][]string, refusal error, try func(refused map[string]string) (*Config, error)) *Config {
	refuse := func(refused map[string]string, paths []string, why error) map[string]string {
		for _, path := range paths {
			refused[path] = phrase.FirstLine(why.Error())
		}
		return refused
	}
	refused := refuse(map[string]string{}, slices.Concat(edits...), refusal)
	edits = edits[:min(len(edits), maxSingleEdits)]
	// As a rule one edit is at fault. Then a certificate stays together with its key.
	for _, paths := range edits {
		if cfg, err := try(refuse(map[string]string{}, paths, refusal)); err == nil {
			return cfg
		}
	}
	for _, paths := range edits {
		for _, path := range paths {
			delete(refused, path)
		}
		if _, err := try(refused); err != nil {
			refuse(refused, paths, err)
		}
	}
	cfg, err := try(refused)
	if err != nil {
		return nil
	}
	return cfg
}

func (c *Config) refuseCutLists(next *Config) error {
	before := Summary{NetworkFiles: c.networkFiles, Includes: c.includes}
	after := Summary{NetworkFiles: next.networkFiles, Includes: next.includes}
	if cut := before.CutLists(&after); cut != nil {
		return errors.New(cut[0])
	}
	return nil
}

// isOfAnotherSite reports whether the draft at path has none of this configuration's balancer keys. The machine is a
// clone then, and must not fall back into the site that it was copied from.
func (c *Config) isOfAnotherSite(path string) bool {
	keys := KeysIn(KeyFileOnDisk(path, c.KeyFiles().Balancer))
	return keys != nil && !slices.ContainsFunc(keys, func(key []byte) bool {
		return slices.ContainsFunc(c.Cluster.BalancerKeys, func(own []byte) bool { return bytes.Equal(key, own) })
	})
}
