// Package security tests keys, certificates, secrets and open ports.
package security
