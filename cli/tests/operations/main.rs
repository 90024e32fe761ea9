//! Tests of the `greenroom` command against real nodes.

#![cfg(unix)]

mod access;
mod bench;
mod copies;
mod disks;
mod dump;
mod entity;
mod etcd;
// Pausing a server needs `/proc`.
#[cfg(target_os = "linux")]
mod failover;
// Network namespaces need Linux.
#[cfg(target_os = "linux")]
mod fleet;
mod formats;
mod gray_failures;
mod history;
mod in_doubt;
mod in_process;
mod journal;
mod maintenance;
mod members;
mod new;
mod one_url;
mod outages;
mod parked;
mod projections;
mod recovery;
mod sagas;
mod shards;
mod tables;
mod tasks;
mod timers;
mod transactions;
mod transfer;
mod unfinished_work;
mod verify;
