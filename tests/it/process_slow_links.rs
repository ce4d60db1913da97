//! Members whose links have little bandwidth.
