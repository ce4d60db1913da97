//! A member never serves a cluster that its settings or its peers contradict.
