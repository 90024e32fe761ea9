//! Transfers between two participants in a process that crashes repeatedly.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::System;
use greenroom_protocols::two_phase::{Coordinator, Participant, ParticipantKey, ResourceManager};
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// Number of accounts. Each starts with `INITIAL_CENTS`.
pub(crate) const ACCOUNTS: u64 = 50;
pub(crate) const INITIAL_CENTS: i64 = 100;

const MIN_CRASHES: u64 = 3;

/// The coordinator and the two participants of one process.
pub(crate) type BankProcess<P> = (Coordinator, [Participant<P>; 2]);

/// Runs transfers from the first participant to the second in a series of processes. Each process
/// crashes after one to two times `min_uptime`. On a slow machine, that period repeats until
/// the process has committed 20 transfers. The last one waits until no transaction is in doubt.
pub(crate) fn run_transfers_with_crashes<P: ResourceManager<Operation: Clone>>(
    keys: &[ParticipantKey<P::Operation>; 2],
    adjust: fn(&str, i64) -> P::Operation,
    min_uptime: Duration,
    open: &impl AsyncFn(&System) -> BankProcess<P>,
) {
    let committed = AtomicU64::new(0);
    let [from, to] = keys;
    let account = |number| format!("account-{}", number % ACCOUNTS);
    for run in 0..100 {
        let runtime = Runtime::new().expect("the runtime starts");
        let system = System::new("bank");
        // With a fast disk, the first run alone commits enough.
        let is_last = run >= MIN_CRASHES && committed.load(Ordering::Relaxed) >= 1_000;
        let _guard = runtime.enter();

        runtime.block_on(async {
            let (coordinator, participants) = open(&system).await;
            if run == 0 {
                for number in 0..ACCOUNTS {
                    let deposit = adjust(&account(number), INITIAL_CENTS);
                    let result = coordinator.begin().enlist(from, &deposit).commit().await;
                    result.expect("the initial deposit commits");
                }
            }

            if is_last {
                for participant in &participants {
                    participant
                        .wait_idle()
                        .await
                        .expect("the participant is running");
                }
                return;
            }

            let transfers = stream::iter(0..).for_each_concurrent(64, async |number| {
                let debit = adjust(&account(number), -1);
                let credit = adjust(&account(number * 7 + run), 1);
                let result = coordinator
                    .begin()
                    .enlist(from, &debit)
                    .enlist(to, &credit)
                    .commit()
                    .await;
                committed.fetch_add(u64::from(result.is_ok()), Ordering::Relaxed);
            });

            let mut transfers = std::pin::pin!(transfers);
            let target = committed.load(Ordering::Relaxed) + 20;
            let uptime = min_uptime.mul_f64(1.0 + run as f64 * 0.37 % 1.0);
            for periods in 0.. {
                assert!(periods < 200, "the transfers make no progress");
                let _ = timeout(uptime, &mut transfers).await;
                if committed.load(Ordering::Relaxed) >= target {
                    break;
                }
            }
        });

        if is_last {
            return;
        }
    }

    panic!("only {} transfers committed", committed.into_inner());
}
