//! Tests the `gateway` example through real clients for all three protocols.

#![allow(unreachable_pub, reason = "includes the modules of the program")]

// The scenario runs the server in this process, so that it can block and stop the actors.
#[path = "../../graphql.rs"]
mod graphql;
#[path = "../../grpc.rs"]
mod grpc;
#[path = "../../inventory.rs"]
mod inventory;
#[path = "../../rest.rs"]
mod rest;
#[path = "../../server.rs"]
mod server;

mod client;
mod program;
mod retry;
mod scenario;
