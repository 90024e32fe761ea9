//! The course of each scenario, the same for all systems that run on tokio: what to time, what to
//! check. A system brings the loops that call its own verbs.

use std::ops::Range;

use greenroom_benches::{check_eq, clock, rss};

use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::policy::Tasks;
use crate::scenario::Load;
use crate::tally::TallyReceiver;

/// `senders` tasks feed one actor (or channel) through clones of `target`.
pub(crate) async fn tell<T, F, Fut>(
    load: Load,
    senders: u64,
    target: T,
    totals: TallyReceiver,
    send_all: F,
) -> RoundResult
where
    T: Clone,
    F: Fn(T, Range<u64>) -> Fut,
    Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let started = clock::now();
    let producers: Vec<_> = load
        .split(senders)
        .map(|range| tokio::spawn(send_all(target.clone(), range)))
        .collect();
    for producer in producers {
        producer.await??;
    }
    totals.finish(started, load, 1).await
}

/// One task asks for all messages in turn; the last answer is what they add up to.
pub(crate) async fn ask<T, F, Fut>(load: Load, target: T, query: F) -> RoundResult
where
    F: FnOnce(T, Range<u64>) -> Fut,
    Fut: Future<Output = Result<u64, BoxError>>,
{
    let started = clock::now();
    let sum = query(target, load.values()).await?;
    let elapsed = clock::now().duration_since(started);
    check_eq("the last answer", sum, load.sum())?;
    Ok(Measurement::time(elapsed, load.count()))
}

/// `tasks` tasks make calls through clones of `target`, and say what the values add up to that came
/// back, or that were rejected where that is the work.
pub(crate) async fn calls<T, F, Fut>(
    load: Load,
    tasks: Tasks,
    target: T,
    call_all: F,
) -> RoundResult
where
    T: Clone,
    F: Fn(T, Range<u64>) -> Fut,
    Fut: Future<Output = Result<u64, BoxError>> + Send + 'static,
{
    let started = clock::now();
    let callers: Vec<_> = load
        .split(tasks.count())
        .map(|range| tokio::spawn(call_all(target.clone(), range)))
        .collect();
    let mut sum = 0;
    for caller in callers {
        sum += caller.await??;
    }
    let elapsed = clock::now().duration_since(started);
    check_eq("the sum of the calls", sum, load.sum())?;
    Ok(Measurement::time(elapsed, load.count()))
}

/// `clients` tasks have commands carried out by a replicated log, each waiting for one after the
/// other. What each got last is how many had been by then.
#[cfg(feature = "logs")]
pub(crate) async fn commit<T, F, Fut>(load: Load, clients: u64, log: T, write: F) -> RoundResult
where
    T: Clone,
    F: Fn(T, u64) -> Fut,
    Fut: Future<Output = Result<u64, BoxError>> + Send + 'static,
{
    let started = clock::now();
    let clients: Vec<_> = load
        .split(clients)
        .map(|range| tokio::spawn(write(log.clone(), range.end - range.start)))
        .collect();
    let mut applied = 0;
    for client in clients {
        applied = client.await??.max(applied);
    }
    let elapsed = clock::now().duration_since(started);
    check_eq("commands that were carried out", applied, load.count())?;
    Ok(Measurement::time(elapsed, load.count()))
}

/// A place for each actor's reference, so that none is dropped before the round is over.
pub(crate) type Slots<R> = Vec<Option<R>>;

/// Starts as many actors as there are places, asks each for the number of its place, and returns
/// the references with the sum of the answers.
pub(crate) async fn spawn<R, F, Fut>(load: Load, populate: F) -> RoundResult
where
    F: FnOnce(Slots<R>) -> Fut,
    Fut: Future<Output = Result<(Slots<R>, u64), BoxError>>,
{
    let slots = empty_slots(load);
    let started = clock::now();
    let (actors, sum) = populate(slots).await?;
    let elapsed = clock::now().duration_since(started);
    check_eq("the sum of the first answers", sum, load.sum())?;
    drop(actors);
    Ok(Measurement::time(elapsed, load.count()))
}

/// As [`spawn`], but weighs the actors. The places are written before the first reading and so do
/// not count; what a reference points to does.
pub(crate) async fn memory<R, F, Fut>(load: Load, populate: F) -> RoundResult
where
    F: FnOnce(Slots<R>) -> Fut,
    Fut: Future<Output = Result<(Slots<R>, u64), BoxError>>,
{
    let slots = empty_slots(load);
    let before = rss::bytes()?;
    let (actors, sum) = populate(slots).await?;
    let after = rss::bytes()?;
    check_eq("the sum of the first answers", sum, load.sum())?;
    drop(actors);
    Ok(Measurement::memory(
        after.saturating_sub(before),
        load.count(),
    ))
}

fn empty_slots<R>(load: Load) -> Slots<R> {
    let count = usize::try_from(load.count()).expect("a count of actors fits a pointer");
    let mut slots = Vec::new();
    slots.resize_with(count, || None);
    slots
}
