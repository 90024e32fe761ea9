//! Measures the failed requests and the time to recover for each fault and backend, under a steady
//! open-loop load on three nodes. `docs/capacity.md` has the command.

#![allow(clippy::print_stdout, reason = "this is a command-line program")]

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod scenarios;

fn main() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    scenarios::run();
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    println!("this benchmark needs Linux with glibc");
}
