//! Tests that every log store must pass.

mod contract;
mod crash;
mod model;
