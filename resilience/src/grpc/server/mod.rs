//! A pipeline as a layer of a gRPC server.

mod client_deadline;
mod handler;
mod layer;
mod refusal;
mod relay;
mod request_body;
mod service;

pub use layer::GrpcServerLayer;
pub use service::GrpcServerService;
