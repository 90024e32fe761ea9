//! A pipeline around a tonic channel.
//!
#![doc = include_str!("../../../docs/grpc_client.md")]

mod attempt;
mod failure;
mod layer;
mod replay;
mod response;
mod service;

pub use layer::GrpcClientLayer;
pub use service::GrpcClient;
