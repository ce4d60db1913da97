//! What a client with generated stubs and gRPC's stock features relies on.

mod cut_off;
mod service_config;
mod worker;
