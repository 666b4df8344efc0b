// Package draft holds the configuration that an import is making, as blocks of TOML that know the lines they come from. It
// removes what package config refuses, and writes the rest.
package draft
