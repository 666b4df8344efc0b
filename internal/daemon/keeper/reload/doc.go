// Package reload reads the configuration file, converts it to the messages that the other processes are started with,
// and brings another configuration into effect in all processes or in none.
//
//	Loaded     a configuration in the keeper's form
//	Read       the short-lived process that makes one from the file
//	Reloader   owns the configuration in effect and the reload under way, and knows whether the file would start
//
// The keeper's loop passes requests and events to the [Reloader]. No method of it blocks, and only the loop may call them.
package reload
