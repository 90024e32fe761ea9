//! Layers for gRPC clients and servers built with tonic (feature `tonic`).
//!
#![doc = include_str!("../../docs/grpc.md")]

pub mod client;
mod pushback;
mod server;
mod status_mapping;
mod timeout_header;

pub use client::{GrpcClient, GrpcClientLayer};
pub use pushback::{Pushback, RETRY_PUSHBACK};
pub use server::{GrpcServerLayer, GrpcServerService};
pub use status_mapping::{CodeClassifier, classify_code};
pub use timeout_header::{GRPC_TIMEOUT, InvalidTimeout, encode_timeout, parse_timeout};
