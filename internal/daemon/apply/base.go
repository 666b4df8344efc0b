package apply

import "github.com/tandem-lb/tandem/internal/daemon/apply/rollout"

// An editor that was left open writes an old text back and leaves no trace of that. So the version that a file is
// based on is found from its settings: a file that has nothing of what the last versions changed was begun before
// them.

// maxMisses ends the search after so many versions in a row on which the file is not based.
const maxMisses = 3

// facts are the settings of a configuration, as config.Config.Facts returns them.
type facts = map[string]string

// ancestry is how a file stands to the history.
type ancestry struct {
	base  rollout.Version
	lacks []rollout.Version // later versions whose changes it would undo, the oldest first
}

// findBase returns the version that a file is based on. read returns the settings of a version, or nil if they are not
// known.
func findBase(file facts, versions []rollout.Version, read func(rollout.Version) facts) (found ancestry) {
	if len(versions) < 2 {
		return found
	}
	head := read(versions[len(versions)-1])
	changedBy := map[string]int{} // the index of the last version that has changed each fact
	most, misses, later := 0, 0, head
	for i := len(versions) - 2; i >= 0 && misses < maxMisses; i-- {
		base := read(versions[i])
		if base == nil || head == nil {
			break
		}
		for _, fact := range differing(base, later) {
			changedBy[fact] = max(changedBy[fact], i+1)
		}
		later = base

		has, lacks, total := map[int]int{}, map[int]int{}, 0 // of each later version's changes
		for _, fact := range differing(base, head) {
			switch file[fact] {
			case head[fact]:
				has[changedBy[fact]]++
			case base[fact]:
				lacks[changedBy[fact]]++
				total++
			}
		}
		if hasMostOfOne(has, lacks) {
			misses++
			continue
		}
		misses = 0
		if total > most {
			most, found = total, ancestry{base: versions[i]}
			for by := i + 1; by < len(versions); by++ {
				if lacks[by] > 0 {
					found.lacks = append(found.lacks, versions[by])
				}
			}
		}
	}
	return found
}

// hasMostOfOne reports whether a file has at least half of the changes of some version, and so was begun after it. A
// few facts may agree by chance, such as the pool of two new rules.
func hasMostOfOne(has, lacks map[int]int) bool {
	for version, n := range has {
		if n >= lacks[version] {
			return true
		}
	}
	return false
}

// differing returns the facts that are not the same in both.
func differing(a, b facts) (all []string) {
	for fact, value := range a {
		if b[fact] != value {
			all = append(all, fact)
		}
	}
	for fact := range b {
		if a[fact] == "" {
			all = append(all, fact)
		}
	}
	return all
}
