// Package imported compares imported configurations with the real HAProxy and keepalived, and tests a pair with keepalived.
package imported
