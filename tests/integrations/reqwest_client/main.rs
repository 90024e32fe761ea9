//! Tests of the reqwest middleware against real HTTP servers.

mod classification;
mod deadlines;
mod errors;
mod fixtures;
mod hosts;
mod http2;
mod idempotency;
mod redirects;
mod streams;
