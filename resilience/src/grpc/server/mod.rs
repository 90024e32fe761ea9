//! A pipeline as a layer of a gRPC server.

mod client_deadline;
mod handler;
mod layer;
mod refusal;
mod request_body;
mod response_body_channel;
mod service;

pub use layer::GrpcServerLayer;
pub use service::GrpcServerService;
