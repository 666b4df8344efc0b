package children

import (
	"bufio"
	"bytes"
	"fmt"
	"math"
	"os"
	"os/exec"
	"os/user"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Identity is the user that a child runs as.
type Identity struct {
	Cred *syscall.Credential // nil: the keeper's own user
	Note string              // why it is the keeper's own user

	files bool // the child may open the files that the keeper may open
}

// IdentityFor returns a separate user for a child: "tandem-NAME", or else the fixed number.
func IdentityFor(name string, fallback uint32) Identity {
	if !hasCap(unix.CAP_SETUID) || !hasCap(unix.CAP_SETGID) {
		return Identity{Note: "the keeper may not change users (no CAP_SETUID)"}
	}
	cred := &syscall.Credential{Uid: fallback, Gid: fallback}
	if u, err := user.Lookup("tandem-" + name); err == nil {
		cred.Uid, cred.Gid = parseID(u.Uid, fallback), parseID(u.Gid, fallback)
		if groups, err := groupsOf(u, cred.Gid); err == nil { // with its groups, the proxy can reach an app's socket
			cred.Groups = groups
		}
	}
	if lacks := unmapped(cred.Uid, append(cred.Groups, cred.Gid)...); lacks != "" {
		return Identity{Note: "this user namespace has no second user (" + lacks + ")"}
	}
	return Identity{Cred: cred}
}

// groupsOf returns the groups of a user other than its main group, gid.
func groupsOf(u *user.User, gid uint32) (more []uint32, err error) {
	groups, err := u.GroupIds()
	for _, g := range groups {
		if id := parseID(g, gid); id != gid {
			more = append(more, id)
		}
	}
	return more, err
}

// unmapped says which ID does not exist in this user namespace; "" if all do.
func unmapped(uid uint32, gids ...uint32) string {
	for file, ids := range map[string][]uint32{"/proc/self/uid_map": {uid}, "/proc/self/gid_map": gids} {
		for _, id := range ids {
			if mapped, err := idMapped(file, id); err != nil || !mapped {
				return fmt.Sprintf("%s lacks %d", file, id)
			}
		}
	}
	return ""
}

// idMapped reads a uid_map or gid_map. Its lines contain the first inner ID, the first outer ID, and a count.
func idMapped(file string, id uint32) (bool, error) {
	f, err := os.Open(file)
	if err != nil {
		return false, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		var inner, outer, count uint64
		if _, err := fmt.Sscan(lines.Text(), &inner, &outer, &count); err != nil {
			return false, fmt.Errorf("%s: %w", file, err)
		}
		if uint64(id) >= inner && uint64(id) < inner+count {
			return true, nil
		}
	}
	return false, lines.Err()
}

// IdentityOf returns the identity of a system user, with its groups.
func IdentityOf(u *user.User, fallback uint32) (Identity, error) {
	uid, gid := parseID(u.Uid, fallback), parseID(u.Gid, fallback)
	if int(uid) == os.Geteuid() && int(gid) == os.Getegid() {
		return Identity{Note: "the keeper's own user, as configured"}, nil
	}
	if !hasCap(unix.CAP_SETUID) || !hasCap(unix.CAP_SETGID) {
		return Identity{}, fmt.Errorf("the keeper may not become the user %s (no CAP_SETUID)", u.Username)
	}
	if lacks := unmapped(uid, gid); lacks != "" {
		return Identity{}, fmt.Errorf("this user namespace has no user %s (%s)", u.Username, lacks)
	}
	groups, err := groupsOf(u, gid)
	if err != nil {
		return Identity{}, fmt.Errorf("groups of %s: %w", u.Username, err)
	}
	return Identity{Cred: &syscall.Credential{Uid: uid, Gid: gid, Groups: groups}}, nil
}

func parseID(s string, fallback uint32) uint32 {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return fallback
	}
	return uint32(n)
}

// Start starts cmd as the user in who. The process has no capabilities, cannot gain any by a later exec, and inherits
// only its own descriptors.
//
// Rights belong to threads, and a forked child has the rights of the thread that forked. So a new thread gives up the
// rights and then forks. It is never used again: a thread ends if its goroutine ends while locked to it. The rest of
// the keeper keeps its rights. This works with and without cgo, unlike syscall.AllThreadsSyscall in the child.
func Start(cmd *exec.Cmd, who Identity) error { return start(cmd, who, usualSlack) }

// usualSlack is how late the kernel may wake a thread by default, in nanoseconds. Threads with real-time priority have
// no slack, and their children would inherit that.
const usualSlack = 50_000

func start(cmd *exec.Cmd, who Identity, slack uintptr) (err error) {
	// Go opens its own descriptors close-on-exec, but the program that started this process may have left others
	// open. Linux before 5.11 lacks this call; nothing more is done there.
	unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC)
	atUsualPriority(func() {
		unix.Prctl(unix.PR_SET_TIMERSLACK, slack, 0, 0, 0)
		if who.files {
			cmd.SysProcAttr.AmbientCaps = fileRights()
		}
		if err = dropThreadRights(who.Cred != nil, cmd.SysProcAttr.AmbientCaps...); err == nil {
			cmd.SysProcAttr.Credential = who.Cred
			err = cmd.Start()
		}
	})
	return err
}

// needed lists the capabilities of a keeper. If it runs as uid 0, it gives up all others.
var needed = map[uintptr]string{
	unix.CAP_NET_ADMIN:        "addresses",
	unix.CAP_NET_RAW:          "ARP and NDP",
	unix.CAP_NET_BIND_SERVICE: "ports below 1024",
	unix.CAP_SETUID:           "users of their own for the children",
	unix.CAP_SETGID:           "the same",
	unix.CAP_SETPCAP:          "children that cannot gain rights",
	unix.CAP_KILL:             "ending a child of another user",
	unix.CAP_SYS_NICE:         "real-time priority",
}

// DropPrivileges gives up the capabilities that a keeper does not need. A process of uid 0 gets its capabilities from the
// bounding set at exec, and they belong to threads. So DropPrivileges removes the others from that set and executes the
// program again, with the same arguments and process ID. Call it before anything else. It returns if there is nothing
// to give up, or if it lacks the right to do so (an ordinary user has what systemd or setpriv gave it).
func DropPrivileges() error {
	if !hasCap(unix.CAP_SETPCAP) {
		return nil
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	shed := false
	for c := uintptr(0); c <= unix.CAP_LAST_CAP; c++ {
		has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, c, 0, 0, 0)
		if needed[c] != "" || err != nil || has == 0 {
			continue
		}
		if err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0); err != nil {
			return fmt.Errorf("give up capability %d: %w", c, err)
		}
		shed = true
	}
	if !shed {
		return nil
	}
	return fmt.Errorf("execute again with fewer rights: %w", syscall.Exec("/proc/self/exe", os.Args, os.Environ()))
}

// fileRights returns those capabilities of the calling thread that open files regardless of their modes. A keeper
// started by root has none. But a keeper of another user, or in a container, may have been given some.
func fileRights() (has []uintptr) {
	for _, c := range []uintptr{unix.CAP_DAC_OVERRIDE, unix.CAP_DAC_READ_SEARCH} {
		if hasCap(uint(c)) {
			has = append(has, c)
		}
	}
	return has
}

// dropThreadRights gives up the calling thread's rights permanently, except those in but, which last beyond the next
// exec. With changeUser it also keeps what setuid(2) needs; that call then clears it.
func dropThreadRights(changeUser bool, but ...uintptr) error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("no_new_privs: %w", err)
	}
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return fmt.Errorf("clear ambient capabilities: %w", err)
	}
	if hasCap(unix.CAP_SETPCAP) {
		// NOROOT: an exec as uid 0 gains nothing. In a rootless lab, uid 0 may be the only user. There, only this keeps
		// a child from being root again.
		const noRoot = 1<<0 | 1<<1 // SECBIT_NOROOT, SECBIT_NOROOT_LOCKED of linux/securebits.h
		if err := unix.Prctl(unix.PR_SET_SECUREBITS, noRoot, 0, 0, 0); err != nil {
			return fmt.Errorf("securebits: %w", err)
		}
		for c := uintptr(0); c <= unix.CAP_LAST_CAP; c++ {
			if slices.Contains(but, c) {
				continue
			}
			err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
			if err != nil && err != unix.EINVAL { // EINVAL: a capability newer than this kernel
				return fmt.Errorf("drop capability %d from the bounding set: %w", c, err)
			}
		}
	}
	// A container with minimal rights may lack that capability. Then no_new_privs alone prevents an exec as uid 0 from
	// gaining rights that its thread did not have (capabilities(7)).
	var keep, inherit uint32
	if changeUser {
		keep = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID
	}
	for _, c := range but {
		inherit |= 1 << c
	}
	keep |= inherit
	hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	data := [2]unix.CapUserData{{Effective: keep, Permitted: keep, Inheritable: inherit}}
	if err := unix.Capset(&hdr, &data[0]); err != nil {
		return fmt.Errorf("give up capabilities: %w", err)
	}
	return nil
}

// hasCap says whether the calling thread has a capability (one of the first 32) in effect.
func hasCap(c uint) bool {
	hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if unix.Capget(&hdr, &data[0]) != nil {
		return false
	}
	return data[0].Effective&(1<<c) != 0
}

// rights holds a process's rights from /proc/PID/status.
type rights struct {
	UID            int
	CapEff, CapBnd string
	NoNewPrivs     bool
	RSSBytes       int64
}

// readProc reads a file of a process in /proc, as much as fits into text. The keeper does so every second. An os.File would
// need a dozen system calls that the runtime has to track.
func readProc(pid int, name string, text []byte) ([]byte, error) {
	path, err := unix.BytePtrFromString(fmt.Sprintf("/proc/%d/%s", pid, name))
	if err != nil {
		return nil, err
	}
	at := unix.AT_FDCWD
	fd, _, errno := unix.RawSyscall6(unix.SYS_OPENAT, uintptr(at), uintptr(unsafe.Pointer(path)), unix.O_RDONLY|unix.O_CLOEXEC, 0, 0, 0)
	if errno != 0 {
		return nil, errno
	}
	defer unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
	n, _, errno := unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&text[0])), uintptr(len(text)))
	if errno != 0 {
		return nil, errno
	}
	return text[:n], nil
}

func readRights(pid int) (rights, error) {
	text, err := readProc(pid, "status", make([]byte, 4096))
	if err != nil {
		return rights{}, err
	}
	value := func(key string) string {
		_, rest, _ := bytes.Cut(text, []byte("\n"+key+":"))
		return word(rest, 0)
	}
	uid, _ := strconv.Atoi(value("Uid"))
	kib, _ := strconv.ParseInt(value("VmRSS"), 10, 64)
	return rights{UID: uid, CapEff: value("CapEff"), CapBnd: value("CapBnd"), NoNewPrivs: value("NoNewPrivs") == "1", RSSBytes: kib << 10}, nil
}

// word returns the word of text at an index, or "". Unlike bytes.Fields, it lets text stay on the stack.
func word(text []byte, index int) string {
	for ; ; index-- {
		text = bytes.TrimLeft(text, " \t")
		end := max(0, bytes.IndexAny(text, " \t\n"))
		if index == 0 {
			return string(text[:end])
		}
		text = text[end:]
	}
}

// clockTick is the unit of processor time in /proc: USER_HZ, which is 100 on every architecture that Go supports.
const clockTick = 10 * time.Millisecond

// cpuTime returns how much processor time a process has used, without its children; 0 if it has ended.
func cpuTime(pid int) time.Duration {
	text, err := readProc(pid, "stat", make([]byte, 1024))
	if err != nil {
		return 0
	}
	// The second field is a name in parentheses, which may contain any characters.
	text = text[bytes.LastIndexByte(text, ')')+1:]
	const user, system = 14 - 3, 15 - 3 // proc_pid_stat(5), counted from the third field
	u, _ := strconv.ParseInt(word(text, user), 10, 64)
	s, _ := strconv.ParseInt(word(text, system), 10, 64)
	return time.Duration(u+s) * clockTick
}
