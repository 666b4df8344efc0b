// Package importer converts haproxy.cfg and keepalived.conf into a configuration of Tandem. For each line it reports
// whether the line was taken over, changed or left out, and why.
//
// The output always passes 'tandem check'. Package config parses it. Parts that it refuses, such as an address used by
// two frontends or a timeout out of range, are removed and reported until the rest is valid. Nothing is guessed that
// could send traffic to other places than before. A line without a counterpart is left out, and never silently
// approximated. Unless that is known to be harmless, the user must accept it: see [report.Item.NeedsAccept].
//
// The packages haproxy and keepalived read their files into a draft, and package report keeps the verdict on each line.
package importer
