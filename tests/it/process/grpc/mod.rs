//! What a client with generated stubs and gRPC's stock features relies on.

mod cut_off;
mod no_leader;
mod service_config;
