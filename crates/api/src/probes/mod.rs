//! What monitoring asks a member: gRPC health checks, the HTTP probes, and the metrics.

pub mod calls;
pub mod checks;
pub mod health;
pub mod metrics;
pub mod pages;
pub mod port;
mod readiness;
