package supervise

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os/user"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

// Names of the keeper's children. Each is the hidden subcommand of a process, or the name of its user, or both.
const (
	ProxyName     = "proxy"
	ControlName   = "control"
	RunnerName    = "runner"
	HookName      = "hook"
	CertifierName = "acme"
	SpeakerName   = "speaker"
)

// fallbackUIDs are the users of the children, if the system has no user of their name. The numbers lie in the range that
// systemd gives to dynamic users, and no distribution assigns them.
var fallbackUIDs = map[string]uint32{
	ControlName:   61947,
	ProxyName:     61948,
	HookName:      61949,
	CertifierName: 61950,
	SpeakerName:   61951,
}

// Identity looks up the user of a child. That is too slow for the loop.
func Identity(name string) children.Identity { return children.IdentityFor(name, fallbackUIDs[name]) }

// identityOf looks up a user by name, with its groups. Root and the default user need not exist.
func identityOf(name string) (children.Identity, error) {
	u, err := user.Lookup(name)
	switch {
	case err != nil && name == config.DefaultUser:
		return Identity(HookName), nil
	case err != nil && name == "root":
		u = &user.User{Username: name, Uid: "0", Gid: "0"}
	case errors.Is(err, fs.ErrNotExist):
		return children.Identity{}, fmt.Errorf("there is no user %s, since this system has no /etc/passwd; leave the key user out, or use an image that has this user", name)
	case err != nil:
		return children.Identity{}, fmt.Errorf("%w; create it: useradd --system %s", err, name)
	}
	return children.IdentityOf(u, fallbackUIDs[HookName])
}

// TrackIdentity looks up the user of a track. That is too slow for the loop.
func TrackIdentity(t config.Track) (children.Identity, error) {
	if t.User == "" {
		return Identity(HookName), nil
	}
	return identityOf(t.User)
}

func checkTrackUsers(c *config.Config) error {
	for _, t := range c.Tracks {
		if _, err := TrackIdentity(t); err != nil {
			return fmt.Errorf("track %s: %w", t.Name, err)
		}
	}
	return nil
}

// CheckUsers returns an error if a track, hook, template or check command of a configuration names a user that does not exist.
func CheckUsers(c *config.Config) error {
	_, err := newRunners(runnerStarts(c, 0), c, slog.New(slog.DiscardHandler))
	return errors.Join(err, checkTrackUsers(c))
}
