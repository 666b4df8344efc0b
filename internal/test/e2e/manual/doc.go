// Package manual runs the examples, recipes and guides of the manual.
package manual
