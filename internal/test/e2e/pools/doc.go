// Package pools tests how backends join, leave and are chosen.
package pools
