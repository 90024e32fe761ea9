//! What operators see and change: addresses, certificates, logs and metrics.

mod addresses;
#[cfg(unix)]
mod certificates;
mod pem_files;
mod warnings;
