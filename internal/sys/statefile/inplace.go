package statefile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
)

// An open file is replaced in three steps, each of which is synced:
//
//  1. The new content is written at the file's Limit, behind a header with its length and checksum.
//  2. It is written at the start of the file, with zero bytes over the rest of the old content.
//  3. The file is cut to the new length, which also removes the journal.
//
// A whole journal therefore has the newest content, and without one the start of the file is intact. Between two writes
// the file holds only its content, so versions that know no journal can read it.
const (
	journalAt = 1 << 20 // the Limit of Write and Read
	headerLen = 8       // length u32, CRC-32 u32, big endian
)

// Limit is the size that a file's content stays below, and the offset of its journal. So a file must always be used with the
// same Limit. The gap before the journal takes no room on the disk.
type Limit int

// Handle is the part of *os.File that Write and Read need.
type Handle interface {
	io.ReaderAt
	io.WriterAt
	Stat() (fs.FileInfo, error)
	Truncate(size int64) error
	Sync() error
}

// Write makes data the content of f. The data must be shorter than 1 MiB, and must not end with a zero byte.
func Write(f Handle, data []byte) error { return Limit(journalAt).Write(f, data) }

// Write is like the function [Write], for data shorter than l.
func (l Limit) Write(f Handle, data []byte) error {
	if len(data) >= int(l) || bytes.HasSuffix(data, []byte{0}) {
		return errors.New("statefile: the content is too long, or ends with a zero byte")
	}
	old, unfinished, err := l.load(f)
	if err == nil && unfinished { // the journal may be the only whole copy, and is about to be overwritten
		err = overwrite(f, old, int(l))
	}
	if err != nil {
		return err
	}
	journal := binary.BigEndian.AppendUint32(nil, uint32(len(data)))
	journal = append(binary.BigEndian.AppendUint32(journal, checksum(data)), data...)
	if _, err := f.WriteAt(journal, int64(l)); err != nil {
		f.Truncate(int64(len(old))) // only tidies up: a part of a journal is ignored
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return overwrite(f, data, len(old))
}

// overwrite does steps 2 and 3. The old content has at most oldLen bytes.
func overwrite(f Handle, data []byte, oldLen int) error {
	padded := make([]byte, max(len(data), oldLen))
	if _, err := f.ReadAt(padded, 0); err != nil {
		return err
	}
	padded = padded[:max(len(data), len(bytes.TrimRight(padded, "\x00")))] // leave the gap as it is
	clear(padded[copy(padded, data):])
	if _, err := f.WriteAt(padded, 0); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(data))), f.Sync())
}

// Read returns the content of a file that [Write] has stored, even if that write was interrupted.
func Read(f Handle) ([]byte, error) { return Limit(journalAt).Read(f) }

// Read is like the function [Read], for a file that was written with l.
func (l Limit) Read(f Handle) ([]byte, error) {
	data, _, err := l.load(f)
	return data, err
}

// load also reports whether the last write was interrupted.
func (l Limit) load(f Handle) (data []byte, unfinished bool, err error) {
	info, err := f.Stat()
	if err != nil {
		return nil, false, err
	}
	all, err := io.ReadAll(io.NewSectionReader(f, 0, min(info.Size(), 2*int64(l)+headerLen)))
	if err != nil || len(all) <= int(l) {
		return all, false, err
	}
	if j := all[l:]; len(j) >= headerLen {
		size, sum, data := binary.BigEndian.Uint32(j), binary.BigEndian.Uint32(j[4:]), j[headerLen:]
		if int(size) == len(data) && sum == checksum(data) {
			return data, true, nil
		}
	}
	return bytes.TrimRight(all[:l], "\x00"), true, nil
}

// checksum is not 0 for empty data, so a header of zero bytes is invalid.
func checksum(data []byte) uint32 { return ^crc32.ChecksumIEEE(data) }
