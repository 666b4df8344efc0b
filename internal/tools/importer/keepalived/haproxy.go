package keepalived

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
)

// A script that checks HAProxy would always fail, so it is left out. That is no loss only if each of its commands is known to
// concern nothing else.

// Parts of a shell script.
var (
	shellComment = lazyregexp.New(`(?m)(?:^|\s)#[^"'\n]*$|^\s*#.*`)
	discard      = lazyregexp.New(`[12&]?>>? *(?:/dev/null|&[12])`)
	innerCommand = lazyregexp.New("\\$\\([^()]*\\)|`[^`]*`")
	leadingWords = lazyregexp.New(`^(?:(?:[\w/]*/)?(?:if|then|elif|else|fi|exec|sudo|(?:ba|da)?sh(?: -c)?|[!{}])(?: |$))*(?:/(?:usr/)?s?bin/)?`)
)

// aboutHAProxy matches a command that looks for HAProxy, acts on the result, or decides nothing.
var aboutHAProxy = lazyregexp.New(`^(?:` + strings.Join([]string{
	`(?:pidof|pgrep|pkill|killall|ps|grep|systemctl|service)(?: -\S+| is-active| status| (?:re)?start)* (?:\S*/)?(?:h|\[h\])aproxy(?:\.service)?(?: -\S+| status| (?:re)?start)*`,
	`(?:/etc/init\.d/|[\w/]*bin/)?haproxy(?: .*)?`,
	`(?:cat|(?:test|\[\[?)(?: !)? -[efs]) \S*/haproxy\.pid(?: \]\]?)?`,
	`(?:systemctl stop|killall|pkill) keepalived(?:\.service)?|(?:service |/etc/init\.d/)keepalived stop`,
	`(?:test|\[\[?|kill -0)(?: (?:\$\{?[\w?]+\}?|\d+|-(?:eq|ne|[gl][te]|[nz])|[!=]=?|active|\]\]?))+`,
	`ps(?: -ef?| -A| -?aux| ax)?|grep -v grep|wc -[lw]|\w+=(?:\$[\w?]+|\d+)|(?:export )?PATH=\S+`,
	`(?:echo|exit|sleep|set|date|true|false)(?: [^<>]*)?|`,
}, "|") + `)$`)

// onlyAboutHAProxy reports whether that holds for all commands of a shell script.
func onlyAboutHAProxy(script string) bool {
	script = discard().ReplaceAllString(shellComment().ReplaceAllString(script, ""), "")
	inner := ""
	script = innerCommand().ReplaceAllStringFunc(script, func(s string) string {
		inner += "\n" + strings.TrimPrefix(s[1:len(s)-1], "(")
		return "$output"
	})
	script = strings.NewReplacer(`"`, "", "'", "").Replace(script + inner)
	commands := strings.FieldsFunc(script, func(r rune) bool { return strings.ContainsRune("\n;&|()`", r) })
	return !slices.ContainsFunc(commands, func(command string) bool {
		command = strings.Join(strings.Fields(command), " ")
		return !aboutHAProxy().MatchString(leadingWords().ReplaceAllString(command, ""))
	})
}

// skipHAProxyCheck leaves out a vrrp_script that mentions HAProxy. program is the text of the file that its command runs, if known.
func (k *keepalivedImport) skipHAProxyCheck(s *statement, command, file, program string) {
	const remedy = ": the script is left out, since HAProxy no longer runs; write a [track.NAME] for whatever else it checks"
	switch {
	case onlyAboutHAProxy(command):
		k.skipNeedless(s, ownProxy)
	case program != "" && onlyAboutHAProxy(strings.Replace(command, file, "true", 1)+"\n"+program):
		k.skipNeedless(s, file+" looks for HAProxy, without which no host could have the VIP: "+ownProxy)
	case program == "" && file != "":
		k.skip(s, file+" cannot be read here, and may check more than HAProxy"+remedy)
	default:
		k.skip(s, "it may check more than HAProxy"+remedy)
	}
}
