//! How a member reports what it does: log events, metrics and traces.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! | signal | answers | module |
//! |---|---|---|
//! | A *log event* is one line with named fields. | What happened? | [`events`] |
//! | A *counter* only grows, and a *histogram* counts durations in buckets. | How often, and how slow? | [`measures`], [`stages`] |
//! | A *trace* is the tree of timed steps, or *spans*, of one request on all members. | Where did this request wait? | [`trace`] |
//!
//! Reporting must not delay a request. A request only adds to atomic counters, and the metrics page is built when
//! Prometheus asks for it. Spans wait in a bounded queue, and are dropped if the collector is slow. Log events go to
//! the `tracing` subscriber of the program that runs the member.
//!
//! To add a metric, count it in [`measures`], or time it in [`stages`]. Then give it a name in `probes/metrics` of
//! `quorate-api`, which serves the page.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

pub mod events;
pub mod measures;
pub mod stages;
pub mod trace;
