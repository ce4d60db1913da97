//! `Node` and `Client` behave alike.
