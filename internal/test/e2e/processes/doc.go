// Package processes tests the death, replacement and readiness of a balancer's processes.
package processes
