//! Savina's ForkJoinCreate: each spawned actor does a small computation for one message and stops.
//!
//! Verifies that every actor stopped itself, which it does only after the computation.

use std::hint::black_box;

use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom_benches::{BoxError, check_eq};

/// Savina's N.
pub(crate) const ACTORS: u64 = 40_000;

pub(crate) async fn run() -> Result<(), BoxError> {
    let system = System::new("fork-join-create");
    let mut forked = Vec::new();
    for number in 0..ACTORS {
        // A failed worker must not restart, or the join below would wait forever.
        let worker = system
            .spawn(format!("worker-{number}"), || Worker)
            .restart(RestartType::Temporary)
            .await?;
        worker.tell(Compute(37.2)).await?;
        forked.push(worker);
    }
    let mut joined = 0;
    for worker in forked {
        joined += u64::from(matches!(worker.terminated().await, StopReason::Finished));
    }
    check_eq("finished workers", joined, ACTORS)?;
    system.shutdown().await?;
    Ok(())
}

/// A request to square the sine of an angle.
struct Compute(f64);

struct Worker;

impl Actor for Worker {
    type Msg = Compute;

    async fn handle(&mut self, Compute(angle): Compute, ctx: &mut Context<Self>) -> ActorResult {
        let sine = black_box(angle).sin();
        if sine * sine <= 0.0 {
            return Err(Failure::message("squared sine is not positive"));
        }
        ctx.stop();
        Ok(())
    }
}
