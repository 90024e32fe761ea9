//! Tests of the gRPC client layer with generated code, against tonic and grpcio servers.

mod deadlines;
mod fixture;
mod grpcio;
mod hedging;
mod retries;
mod server_layer;
mod statuses;
mod streams;
mod transport;

#[allow(
    clippy::all,
    clippy::pedantic,
    clippy::nursery,
    clippy::restriction,
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
mod proto {
    tonic::include_proto!("greenroom.test");
}
