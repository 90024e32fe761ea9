//! Layers for gRPC clients and servers built with tonic (feature `tonic`).
//!
#![doc = include_str!("../../../docs/resilience/grpc.md")]

pub mod client;
mod pushback;
mod server;
mod status_mapping;
pub(crate) mod timeout_header;

pub use client::{GrpcClient, GrpcClientLayer};
pub use pushback::{Pushback, RETRY_PUSHBACK};
pub use server::{GrpcServerLayer, GrpcServerService};
pub use status_mapping::{CodeClassifier, classify_code};
use timeout_header::parse_timeout;
pub use timeout_header::{GRPC_TIMEOUT, encode_timeout};
