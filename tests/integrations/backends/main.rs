//! Tests of `greenroom-cluster` against real servers.

#[cfg(all(unix, feature = "etcd"))]
mod admin;
mod conformance;
#[cfg(unix)]
mod discovery;
#[cfg(all(unix, feature = "etcd"))]
mod etcd;
#[cfg(all(unix, feature = "etcd"))]
mod etcd_logs;
#[cfg(unix)]
mod lease;
#[cfg(unix)]
mod lost_writes;
// Other systems have only one loopback address.
#[cfg(target_os = "linux")]
mod manifest;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../cluster_builder/orders.rs"]
mod orders;
#[cfg(unix)]
mod postgres;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../cluster_builder/shop.rs"]
mod shop;
#[cfg(unix)]
mod takeover;
