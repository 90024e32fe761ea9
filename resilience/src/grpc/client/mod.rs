//! A pipeline around a tonic channel.
//!
//! A [`GrpcClient`] replaces the channel in a generated client, for unary and streaming methods. A
//! call stays in the pipeline until its status arrives. Retries and hedging follow gRPC's proposal
//! A6. [`GrpcClientLayer`] sets options for each method, such as its idempotency.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::Pipeline;
//! use greenroom_resilience::grpc::GrpcClient;
//!
//! # struct Channel;
//! /// Returns the value to pass to the `new` function of a generated client.
//! fn protect(pipeline: &Pipeline, channel: Channel) -> GrpcClient<Channel> {
//!     pipeline.grpc_client(channel)
//! }
//! ```
//!
//! The guide is `docs/resilience/grpc.md` in the repository.

mod attempt;
mod attempt_failure;
mod layer;
mod replay_buffer;
mod response_body;
mod service;

pub use layer::GrpcClientLayer;
pub use service::GrpcClient;
