//! Benchmarks remote hits of the distributed cache against Redis.
//!
//! `benches/services.md` has the method.

mod greenroom;
mod redis;

use std::env;
use std::process::Child;

use clap::Parser;
use greenroom_benches::cases::{Args, Case};
use greenroom_benches::{BenchRuntime, BoxError};

const CALLERS: &[usize] = &[64];
const KEY_COUNT: usize = 1_000;
const VALUE_BYTES: usize = 100;

const CASES: &[Case] = &[
    Case {
        name: "remote hits, greenroom",
        in_flight: CALLERS,
        run: |tasks, duration| Box::pin(greenroom::hits(tasks, duration)),
    },
    Case {
        name: "remote hits, Redis, one multiplexed connection",
        in_flight: CALLERS,
        run: |tasks, duration| Box::pin(redis::hits(1, tasks, duration)),
    },
    Case {
        name: "remote hits, Redis, one connection per caller",
        in_flight: CALLERS,
        run: |tasks, duration| Box::pin(redis::hits(tasks, tasks, duration)),
    },
];

/// A server process, which is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // The server may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The keys that the callers read, with their values.
struct Rows(Vec<(String, String)>);

impl Rows {
    fn keys() -> impl Iterator<Item = String> {
        (0..).map(|id: u64| format!("product:{id}"))
    }

    fn value(text: &str) -> String {
        format!("{text:.<VALUE_BYTES$}")
    }

    /// Reads the next key of `task` with `get`, and checks its value.
    async fn read<'a, F: Future<Output = Result<String, BoxError>>>(
        &'a self,
        task: usize,
        iteration: u64,
        get: impl FnOnce(&'a String) -> F,
    ) -> Result<(), BoxError> {
        let (key, expected) = &self.0[(task * 101 + iteration as usize) % self.0.len()];
        match get(key).await? {
            value if value == *expected => Ok(()),
            value => Err(format!("{key}: expected {expected}, got {value}").into()),
        }
    }
}

fn main() {
    if let Ok(seed) = env::var(greenroom::SEED_VAR) {
        return BenchRuntime::new().run(greenroom::serve(seed));
    }
    if let [greenroom, multiplexed, per_caller] = Args::parse().measure(CASES)[..] {
        let ratio = greenroom.ops_per_sec / multiplexed.ops_per_sec.max(per_caller.ops_per_sec);
        println!("\ngreenroom / the faster Redis case: {ratio:.2} (target: at least 1)");
    }
}
