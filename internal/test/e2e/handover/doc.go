// Package handover tests planned switches, drains and pauses, and a pair with the last release.
package handover
