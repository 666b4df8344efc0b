package membership

import (
	"path/filepath"
	"slices"
	"testing"
)

// An agent is never reloaded, so its key file changes while it runs. It may be restarted after any step.
func TestARingOutlivesARestartInALaterRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ring")
	file := [][]byte{testKey(1)}
	r := ringAt(t, path, file...)
	r.nextKeys = func() [][]byte { return file }
	for i := 1; i <= 3; i++ {
		old, next := testKey(i), testKey(i+1)
		for step, do := range []func() error{
			func() error { return r.add(next) },
			func() error { return r.use(fingerprint(next)) },
			func() error {
				if i < 3 { // the operator forgets the last one
					file = [][]byte{next}
				}
				return nil
			},
			func() error { return r.remove(fingerprint(old)) },
		} {
			if err := do(); err != nil {
				t.Fatal(err)
			}
			want, kept := r.list()
			if step == 2 && i < 3 { // no member encrypts with the old key any more
				want = want[:1]
			}
			if got, _ := ringAt(t, path, file...).list(); !slices.Equal(got, want) || !kept {
				t.Errorf("rotation %d, step %d: the next run holds %v, want %v; kept: %v", i, step+1, got, want, kept)
			}
		}
	}
}

// A run that could not see its key file change has stored its keys for the file before.
func TestAKeyFileThatIsOneRotationBehindCutsNoMemberOff(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ring")
	a, b, c := testKey(1), testKey(2), testKey(3)
	r := ringAt(t, path, a)
	for _, err := range []error{r.add(b), r.use(fingerprint(b)), r.remove(fingerprint(a)), r.add(c), r.use(fingerprint(c))} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for file, want := range map[int][][]byte{2: {b, c}, 3: {c}, 4: {testKey(4)}} {
		if got, _ := ringAt(t, path, testKey(file)).list(); !slices.Equal(got, Fingerprints(want)) {
			t.Errorf("with key %d in the file, the next run holds %v", file, got)
		}
	}
}

func TestAKeyFileWithAStrangeKeyIsNotKeptFromTheNextRun(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ring")
	r, strange := ringAt(t, path, testKey(1)), [][]byte{testKey(9)}
	r.nextKeys = func() [][]byte { return strange }
	if err := r.add(testKey(2)); err != nil {
		t.Fatal(err)
	}
	if _, kept := r.list(); kept {
		t.Error("the keys count as kept, although the next run has others")
	}
	if got, _ := ringAt(t, path, strange...).list(); !slices.Equal(got, Fingerprints(strange)) {
		t.Errorf("the next run holds %v", got)
	}
}
