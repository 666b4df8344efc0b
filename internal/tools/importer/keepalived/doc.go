// Package keepalived reads keepalived.conf into a draft.
package keepalived
