// Package rig is what the areas of e2e share: a [Site] of real processes that a test drives step by step, and the tags that
// give a test its tier.
//
// An area's TestMain calls [Main], and its tests run in a folder directly below e2e. A helper that only one area needs
// belongs to that area.
package rig
