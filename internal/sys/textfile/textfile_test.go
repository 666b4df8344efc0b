package textfile

import (
	"encoding/binary"
	"testing"
	"unicode/utf16"
)

func in16(order binary.AppendByteOrder, s string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune("\uFEFF" + s)) {
		out = order.AppendUint16(out, unit)
	}
	return string(out)
}

func TestAFileMeansTheSameHoweverItWasSaved(t *testing.T) {
	const want = "# Büro 🙂\nkey = 1\n"
	for how, saved := range map[string]string{
		"plain":           want,
		"byte order mark": "\uFEFF" + want,
		"UTF-16, little":  in16(binary.LittleEndian, want),
		"UTF-16, big":     in16(binary.BigEndian, want),
		"old Mac":         "# Büro 🙂\rkey = 1\r",
	} {
		if got := Decode([]byte(saved)); string(got) != want {
			t.Errorf("%s: %q", how, got)
		}
	}
	if got := Decode([]byte("\xff\xfe\x41")); string(got) != "\uFFFD" { // cut in the middle of a character
		t.Errorf("half a letter: %q", got)
	}
	for _, same := range []string{"", "a", "a\r\nb\r\n", "B\xfcro\n"} {
		if got := Decode([]byte(same)); string(got) != same {
			t.Errorf("%q became %q", same, got)
		}
	}
	if err := Check(Decode([]byte("k\x00e\x00y\x00"))); err != ErrZeros {
		t.Errorf("UTF-16 without a mark: %v", err)
	}
}

func TestTrimSeesWhatNobodySees(t *testing.T) {
	if got := Trim("\u200b \u00a0key = \"a b\"\ufeff\r\t"); got != `key = "a b"` {
		t.Errorf("%q", got)
	}
}
