//! The two promises of compatibility.
