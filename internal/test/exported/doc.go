// Package exported holds the public packages' types to the JSON that the releases have written for them. A program that
// uses these packages may have stored it.
package exported
