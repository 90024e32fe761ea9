//! Measures the failed requests and the time to recover for each fault and backend, under a steady
//! open-loop load on three nodes. `docs/capacity.md` has the command.

#![allow(
    dead_code,
    clippy::print_stdout,
    reason = "a command-line program that uses a part of the rig of the tests"
)]

#[path = "../../tests/operations/rig.rs"]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod rig;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod scenarios;
#[path = "../../tests/operations/testbed/mod.rs"]
mod testbed;

fn main() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    scenarios::run();
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    println!("this benchmark needs Linux with glibc");
}
