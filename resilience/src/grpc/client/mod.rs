//! A pipeline around a tonic channel.
//!
#![doc = include_str!("../../../../docs/resilience/grpc_client.md")]

mod attempt;
mod attempt_failure;
mod layer;
mod replay_buffer;
mod response_body;
mod service;

pub use layer::GrpcClientLayer;
pub use service::GrpcClient;
