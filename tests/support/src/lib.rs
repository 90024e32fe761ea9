//! Code shared by Greenroom's tests and benchmarks.

#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::print_stdout,
    reason = "this crate is not published"
)]

pub mod child;
pub mod effort;
#[cfg(unix)]
pub mod etcd;
pub mod golden;
#[cfg(feature = "http")]
pub mod http;
#[cfg(all(unix, feature = "kubernetes"))]
pub mod kubernetes;
pub mod logs;
pub mod namespaces;
pub mod ports;
#[cfg(unix)]
pub mod postgres;
pub mod programs;
pub mod wait;
