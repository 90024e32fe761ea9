//! The `--headless` mode, which tests the server through real clients.

mod client;
mod retry;
mod scenario;

pub use scenario::run;
