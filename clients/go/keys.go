package quorate

import "quorate.invalid/quorate/internal/pb"

func oneKey(key string) *pb.Keys {
	return &pb.Keys{Of: &pb.Keys_Key{Key: []byte(key)}}
}

func withPrefix(prefix string) *pb.Keys {
	return &pb.Keys{Of: &pb.Keys_Prefix{Prefix: []byte(prefix)}}
}

// firstKeyOf returns a key that every user may read who may read the prefix.
func firstKeyOf(prefix string) string {
	return max(prefix, "\x00")
}

// A span selects the keys with start <= key < end. An empty end means no upper bound.
type span struct {
	start, end string
}

func spanOfPrefix(prefix string) span {
	end := []byte(prefix)
	for len(end) > 0 && end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	if len(end) > 0 {
		end[len(end)-1]++
	}
	return span{prefix, string(end)}
}

func (s span) isEmpty() bool {
	return s.end != "" && s.start >= s.end
}

func (s span) intersect(other span) span {
	s.start = max(s.start, other.start)
	if s.end == "" || other.end != "" && other.end < s.end {
		s.end = other.end
	}
	return s
}

// after returns the keys that follow key in the given order. key must not be empty.
func (s span) after(key string, isDescending bool) span {
	if isDescending {
		return s.intersect(span{end: key})
	}
	return s.intersect(span{start: key + "\x00"})
}

func (s span) encode() *pb.Keys {
	interval := &pb.Keys_Interval{Start: []byte(s.start)}
	if s.end != "" {
		interval.End = []byte(s.end)
	}
	return &pb.Keys{Of: &pb.Keys_Interval_{Interval: interval}}
}
