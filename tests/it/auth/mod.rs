//! Users and roles, as clients see them. `wire` sends any RPC as any caller, and `fixture` has a cluster with users.

mod audit;
mod certificates;
mod etcd_service;
pub mod fixture;
mod holes;
mod logins;
mod matrix;
mod model;
mod peer_gate;
pub mod peer_ports;
mod secrets;
mod shares;
mod survival;
mod wire;
