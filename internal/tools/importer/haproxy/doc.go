// Package haproxy reads haproxy.cfg into a draft. It also plans the questions with which 'tandem import --compare' tries the
// old and the new configuration.
package haproxy
