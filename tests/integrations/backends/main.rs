//! Tests of `greenroom-cluster` against real servers.

#[cfg(unix)]
mod admin;
mod conformance;
mod cron;
// Pausing a server needs `/proc`.
#[cfg(target_os = "linux")]
mod databases;
#[cfg(unix)]
mod discovery;
// Other systems have only one loopback address.
#[cfg(target_os = "linux")]
mod durable;
#[cfg(unix)]
mod etcd;
#[cfg(unix)]
mod etcd_logs;
#[cfg(unix)]
mod inbox;
#[cfg(unix)]
mod lease;
#[cfg(unix)]
mod lost_writes;
// Other systems have only one loopback address.
#[cfg(target_os = "linux")]
mod manifest;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../../cluster/cluster/orders.rs"]
mod orders;
#[cfg(unix)]
mod postgres;
#[cfg(unix)]
mod postgres_alone;
#[cfg(unix)]
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../../cluster/cluster/program.rs"]
mod program;
#[cfg(unix)]
mod projections;
#[cfg(unix)]
mod secrets;
mod settings;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../../cluster/cluster/shop.rs"]
mod shop;
#[cfg(unix)]
mod systems;
#[cfg(unix)]
mod takeover;
mod traces;
#[cfg(unix)]
mod transfers;
#[cfg(unix)]
mod variables;
#[cfg(unix)]
mod views;
