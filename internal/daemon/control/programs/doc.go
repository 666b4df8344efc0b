// Package programs decides when hooks, templates and check commands run, and has runners run them. It also passes the
// events to watchers. Its caller raises the events, and provides the data of templates.
package programs
