// Package arch tests the architecture rules: which package may import which and why, what the pure packages must not
// use, which packages may import a library, and what the top folder of the repository contains.
//
// Nothing imports this package. The tests read all Go files of the module, for every operating system. A rule may name
// a package that does not exist yet. To allow a new import, add it to the table in arrows_test.go with a sentence that
// says why, in the commit that needs it.
package arch
