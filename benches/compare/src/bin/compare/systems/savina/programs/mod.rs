//! The actors of the Savina programs, for the library whose module includes this one.

mod concurrency;
mod micro;
mod parallelism;

use super::{Context, Ref, Reply, Runtime};
use crate::measurement::BoxError;
use crate::program::Program;
use crate::systems::savina::{Outcome, Results};

/// The state and the handler of an actor.
pub(super) trait Behavior: Send + Sized + 'static {
    type Msg: Send + 'static;

    /// Whether the program would deadlock if senders waited for this actor's mailbox.
    #[allow(dead_code, reason = "some libraries have only unbounded mailboxes")]
    const IS_UNBOUNDED: bool = false;

    fn handle(
        &mut self,
        msg: Self::Msg,
        ctx: Context<'_, Self>,
    ) -> impl Future<Output = Outcome> + Send;
}

/// The number of parts in which a started program will report its result.
type Started = Result<u64, BoxError>;

pub(super) async fn start(program: Program, size: u64, rt: &Runtime, results: Results) -> Started {
    match program {
        Program::PingPong => micro::ping_pong(size, rt, results).await,
        Program::Counting => micro::counting(size, rt, results).await,
        Program::ForkJoin => micro::fork_join(size, rt, results).await,
        Program::ForkJoinCreate => micro::fork_join_create(size, rt, results).await,
        Program::ThreadRing => micro::thread_ring(size, rt, results).await,
        Program::Chameneos => micro::chameneos(size, rt, results).await,
        Program::Big => micro::big(size, rt, results).await,
        Program::Fibonacci => micro::fibonacci(size, rt, results).await,
        Program::Philosophers => concurrency::philosophers(size, rt, results).await,
        Program::Banking => concurrency::banking(size, rt, results).await,
        Program::Sieve => parallelism::sieve(size, rt, results).await,
        Program::RadixSort => parallelism::radix_sort(size, rt, results).await,
        Program::Trapezoid => parallelism::trapezoid(size, rt, results).await,
    }
}
