//! Layers for gRPC clients and servers built with tonic (feature `tonic`).
//!
//! [`GrpcServerLayer`] applies a pipeline to every call that a server receives. It turns the
//! client's `grpc-timeout` into a [`Deadline`](crate::Deadline), and a rejection into a status that
//! says when to retry, as in gRPC's proposal A6. [`classify_code`] decides which status codes count
//! as failures. For clients, see the [`client`] module.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::{BulkheadConfig, Pipeline};
//!
//! let pipeline = Pipeline::builder("shop")
//!     .bulkhead(BulkheadConfig::max_concurrent_calls(200))
//!     .build()?;
//!
//! // Pass this layer to tonic's `Server::layer`.
//! let layer = pipeline.grpc_server_layer();
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/grpc.md` in the repository.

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
