package quorate

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

const byteOrderMark = "\ufeff"

// decodeText decodes a file as editors and shells save it: in UTF-8, or in UTF-16 with a byte order mark. The lines of
// the result end with LF.
func decodeText(content []byte) string {
	decoded := string(content)
	switch {
	case bytes.HasPrefix(content, []byte{0xff, 0xfe}):
		decoded = decodeUTF16(content, binary.LittleEndian)
	case bytes.HasPrefix(content, []byte{0xfe, 0xff}):
		decoded = decodeUTF16(content, binary.BigEndian)
	}

	// Files that were concatenated can have a mark on any line.
	return strings.NewReplacer(byteOrderMark, "", "\r\n", "\n", "\r", "\n").Replace(decoded)
}

func decodeUTF16(content []byte, order binary.ByteOrder) string {
	var units []uint16
	for ; len(content) >= 2; content = content[2:] {
		units = append(units, order.Uint16(content))
	}
	return string(utf16.Decode(units))
}
