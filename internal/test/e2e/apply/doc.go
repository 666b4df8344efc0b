// Package apply tests how a configuration is made, applied to all balancers and rolled back, and how keys are replaced.
package apply
