package quorate

import "iter"

// A Snapshot holds all keys of a [Mirror] at one revision. It never changes, and is cheap to copy and to keep.
type Snapshot struct {
	keys     tree
	revision int64
}

// Revision returns the revision of the store at which the keys had these values.
func (s Snapshot) Revision() int64 {
	return s.revision
}

// Len returns the number of keys.
func (s Snapshot) Len() int {
	return s.keys.count
}

// Get returns a key, and whether it exists. The key includes the mirror's prefix.
func (s Snapshot) Get(key string) (_ KeyValue, found bool) {
	return s.keys.get(key)
}

// Value returns the value of a key, or "" if it is missing.
func (s Snapshot) Value(key string) string {
	kv, _ := s.Get(key)
	return kv.Value
}

// All reports the keys in order.
func (s Snapshot) All() iter.Seq[KeyValue] {
	return func(yield func(KeyValue) bool) { s.keys.root.walk(yield) }
}
