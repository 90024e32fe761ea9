//! Tests of the gRPC server layer, with generated tonic clients and Python's grpcio.

mod ask_errors;
mod conversions;
mod deadlines;
mod grpcio;
mod refusals;
mod server;
mod statuses;
mod streams;

#[allow(
    clippy::allow_attributes_without_reason,
    clippy::pedantic,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
mod proto {
    tonic::include_proto!("greenroom.test");
}
