//! The messages and servers of etcd's v3 API. `make proto` generates them from `proto/etcd`.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! The services are implemented in `crates/api/src/etcd` of the `quorate` package. The generated code has its own
//! crate so that it is not recompiled after every edit to that package.

mod codec;
mod convert;

#[allow(missing_docs, clippy::all)]
mod generated {
    pub mod authpb {
        include!("generated/authpb.rs");
    }
    pub mod etcdserverpb {
        include!("generated/etcdserverpb.rs");
    }
    pub mod mvccpb {
        include!("generated/mvccpb.rs");
    }
    pub mod v3electionpb {
        include!("generated/v3electionpb.rs");
    }
    pub mod v3lockpb {
        include!("generated/v3lockpb.rs");
    }
}

pub use generated::{authpb, etcdserverpb, mvccpb, v3electionpb, v3lockpb};

/// The encoded file descriptors of all services.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
