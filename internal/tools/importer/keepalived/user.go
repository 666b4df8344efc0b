package keepalived

import (
	"bytes"
	"slices"

	"github.com/tandem-lb/tandem/internal/config"
)

// defaultUser runs the programs of keepalived on machines that have this user.
const defaultUser = "keepalived_script"

// hasUser reports whether /etc/passwd has a user. known is false if it cannot be read.
func (b *builder) hasUser(name string) (is, known bool) {
	if b.ReadFile == nil {
		return false, false
	}
	users, err := b.ReadFile("/etc/passwd")
	return bytes.Contains(slices.Concat([]byte("\n"), users), []byte("\n"+name+":")), err == nil
}

// userOf chooses the user of a program as keepalived does, and explains that in words that follow "it runs". own are the user
// and the group that its own lines name, if any. A program that keepalived would not run gets no rights.
func (k *keepalivedImport) userOf(file string, own []string) (user, how string) {
	secure := k.defs.child("enable_script_security") != nil
	hasDefault, _ := k.hasUser(defaultUser)
	named := own
	why := "as its own line says"
	switch global := k.defs.child("script_user"); {
	case len(own) > 0:
	case global.arg(1) != "":
		named = global.words[1:]
		why = "as script_user says"
	case hasDefault || secure:
		named = []string{defaultUser}
		why = "keepalived's default"
	default:
		named = []string{"root"}
		why = "keepalived's default on a host without the user " + defaultUser
	}
	user = named[0]
	if exists, known := k.hasUser(user); known && !exists {
		return config.DefaultUser, asHook + "; keepalived ignores it, since it wants " + user + " and /etc/passwd has no such user"
	}
	how = "as " + user + " (" + why + "), without capabilities"
	if user == "root" && k.Replaceable != nil && k.Replaceable(file) {
		danger := "other users than root can change " + file
		if secure {
			return config.DefaultUser, asHook + "; keepalived ignores it, since " + danger
		}
		how += "; " + danger + ", so correct its owner and mode, or those of its directories"
	}
	if len(named) > 1 && named[1] != user {
		how += "; it has the groups of that user, so add the user to " + named[1]
	}
	return user, how
}
