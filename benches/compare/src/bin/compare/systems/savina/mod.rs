//! Runs the [Savina programs](crate::program) on the Rust actor libraries.
//!
//! # Design
//!
//! The programs are written once, in `programs/`, and each library's module includes them. They use
//! its `Behavior`, `Context`, `Ref`, `Reply` and `Runtime`, which wrap the library's own types
//! without an allocation or a dynamic call. Actors have no names, and no supervisor unless the
//! library always has one.

mod greenroom;
#[cfg(feature = "compare")]
mod kameo;
#[cfg(feature = "compare")]
mod ractor;

use std::process;

use futures::future::BoxFuture;
use greenroom_benches::{check_eq, clock};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{GREENROOM, erlang};
use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::program::Program;

/// A function that runs a program with the given size.
type ProgramFn = fn(Program, u64) -> BoxFuture<'static, RoundResult>;

/// Returns the function that runs the programs on `system`, if it has them.
pub(super) fn benchmark(system: &str) -> Option<ProgramFn> {
    Some(match system {
        GREENROOM => |program, size| Box::pin(greenroom::run(program, size)),
        #[cfg(feature = "compare")]
        "kameo" => |program, size| Box::pin(kameo::run(program, size)),
        #[cfg(feature = "compare")]
        "ractor" => |program, size| Box::pin(ractor::run(program, size)),
        "erlang" => |program, size| Box::pin(erlang::run_savina(program, size)),
        _ => return None,
    })
}

type Outcome = Result<(), BoxError>;

/// Where actors report their parts of a program's result, whose sum is the result.
#[derive(Clone)]
struct Results(UnboundedSender<u64>);

impl Results {
    fn report(&self, part: u64) -> Outcome {
        Ok(self.0.send(part)?)
    }
}

/// Times a program from its first spawn to its last report, and checks its result. `start` returns
/// the number of reports to wait for.
async fn measure<F: Future<Output = Result<u64, BoxError>>>(
    program: Program,
    size: u64,
    start: impl FnOnce(Results) -> F,
) -> RoundResult {
    let (results, mut parts) = unbounded_channel();
    let started = clock::now();

    let mut result = 0;
    for _ in 0..start(Results(results)).await? {
        result += parts.recv().await.ok_or("the actors have stopped")?;
    }

    let elapsed = clock::now().duration_since(started);
    check_eq("result", result, program.expected_result(size))?;
    Ok(Measurement::time(elapsed, 1))
}

/// Ends the round if a handler has failed, which would otherwise wait for its report.
fn exit_on_error(outcome: Outcome) {
    if let Err(error) = outcome {
        eprintln!("compare: a handler failed: {error}");
        process::exit(1);
    }
}
