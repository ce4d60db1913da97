package quorate

import "math/rand/v2"

// nodeBytes is about the memory of a node without its key and value.
const nodeBytes = 128

// A tree is an immutable ordered map. It is a treap, in which a change copies only the nodes above its key, so that a
// snapshot of a large mirror costs no more than that of a small one. The zero value is empty.
type tree struct {
	root         *node
	count, bytes int
}

// A node has a higher priority than its children. Priorities are random, which keeps the tree shallow.
type node struct {
	kv          KeyValue
	priority    uint64
	left, right *node
}

func bytesOf(kv KeyValue) int {
	return nodeBytes + len(kv.Key) + len(kv.Value)
}

func (t tree) get(key string) (KeyValue, bool) {
	for n := t.root; n != nil; {
		switch {
		case key < n.kv.Key:
			n = n.left
		case key > n.kv.Key:
			n = n.right
		default:
			return n.kv, true
		}
	}
	return KeyValue{}, false
}

func (t tree) with(kv KeyValue) tree {
	if old, ok := t.get(kv.Key); ok {
		t.count, t.bytes = t.count-1, t.bytes-bytesOf(old)
	}
	return tree{t.root.with(kv), t.count + 1, t.bytes + bytesOf(kv)}
}

func (t tree) without(key string) tree {
	old, ok := t.get(key)
	if !ok {
		return t
	}
	return tree{t.root.without(key), t.count - 1, t.bytes - bytesOf(old)}
}

// with always returns a new node, which the caller may still change.
func (n *node) with(kv KeyValue) *node {
	if n == nil {
		return &node{kv: kv, priority: rand.Uint64()}
	}

	top := new(*n)
	switch {
	case kv.Key < n.kv.Key:
		top.left = n.left.with(kv)
		if child := top.left; child.priority > top.priority {
			top.left, child.right = child.right, top
			return child
		}

	case kv.Key > n.kv.Key:
		top.right = n.right.with(kv)
		if child := top.right; child.priority > top.priority {
			top.right, child.left = child.left, top
			return child
		}

	default:
		top.kv = kv
	}
	return top
}

// without needs a key that exists.
func (n *node) without(key string) *node {
	if key == n.kv.Key {
		return merge(n.left, n.right)
	}

	top := new(*n)
	if key < n.kv.Key {
		top.left = n.left.without(key)
	} else {
		top.right = n.right.without(key)
	}
	return top
}

// merge joins two trees. All keys of low must sort before those of high.
func merge(low, high *node) *node {
	switch {
	case low == nil:
		return high
	case high == nil:
		return low

	case low.priority > high.priority:
		top := new(*low)
		top.right = merge(low.right, high)
		return top
	}

	top := new(*high)
	top.left = merge(low, high.left)
	return top
}

// walk returns false if yield has.
func (n *node) walk(yield func(KeyValue) bool) bool {
	return n == nil || n.left.walk(yield) && yield(n.kv) && n.right.walk(yield)
}

// A treeBuilder makes a tree from ascending keys, without copying any node.
type treeBuilder struct {
	tree  tree
	spine []*node // the path from the root to the last key
}

func (b *treeBuilder) add(kv KeyValue) {
	n := &node{kv: kv, priority: rand.Uint64()}
	for len(b.spine) > 0 && b.spine[len(b.spine)-1].priority < n.priority {
		n.left, b.spine = b.spine[len(b.spine)-1], b.spine[:len(b.spine)-1]
	}

	if len(b.spine) > 0 {
		b.spine[len(b.spine)-1].right = n
	}
	b.spine = append(b.spine, n)
	b.tree = tree{b.spine[0], b.tree.count + 1, b.tree.bytes + bytesOf(kv)}
}
