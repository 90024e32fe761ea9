//! Timing and verification for each scenario, shared by all systems that run on tokio. Each system
//! supplies the loops that call its own API.

use std::ops::Range;

use greenroom_benches::{check_eq, clock, rss};

use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::policy::Tasks;
use crate::scenario::Load;
use crate::tally::TallyReceiver;

/// Times `senders` tasks that send to one actor or channel through clones of `target`.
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

/// Times one task that asks sequentially. `query` returns the last reply, the sum of all values.
pub(crate) async fn ask<T, F, Fut>(load: Load, target: T, query: F) -> RoundResult
where
    F: FnOnce(T, Range<u64>) -> Fut,
    Fut: Future<Output = Result<u64, BoxError>>,
{
    let started = clock::now();
    let sum = query(target, load.values()).await?;
    let elapsed = clock::now().duration_since(started);
    check_eq("last reply", sum, load.sum())?;
    Ok(Measurement::time(elapsed, load.count()))
}

/// Times `tasks` tasks that make calls through clones of `target`. `call_all` returns the sum of
/// the returned values, or of the rejected values in `breaker_open`.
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
    check_eq("sum of call results", sum, load.sum())?;
    Ok(Measurement::time(elapsed, load.count()))
}

/// Times `clients` tasks that propose commands to a replicated log, each with one in flight.
/// `write` returns its last response, which is the number of commands applied so far.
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
    check_eq("applied commands", applied, load.count())?;
    Ok(Measurement::time(elapsed, load.count()))
}

/// One slot per actor reference, so that no reference is dropped before the round ends.
pub(crate) type Slots<R> = Vec<Option<R>>;

/// Times `populate`, which spawns one actor per slot, asks it with the slot's index, and returns
/// the filled slots with the sum of the replies.
pub(crate) async fn spawn<R, F, Fut>(load: Load, populate: F) -> RoundResult
where
    F: FnOnce(Slots<R>) -> Fut,
    Fut: Future<Output = Result<(Slots<R>, u64), BoxError>>,
{
    let slots = empty_slots(load);
    let started = clock::now();
    let (actors, sum) = populate(slots).await?;
    let elapsed = clock::now().duration_since(started);
    check_eq("sum of first replies", sum, load.sum())?;
    drop(actors);

    Ok(Measurement::time(elapsed, load.count()))
}

/// Measures the resident memory of the actors that `populate` spawns (see [`spawn`]). The slots are
/// initialized before the first reading, so only the memory they point to is counted.
pub(crate) async fn memory<R, F, Fut>(load: Load, populate: F) -> RoundResult
where
    F: FnOnce(Slots<R>) -> Fut,
    Fut: Future<Output = Result<(Slots<R>, u64), BoxError>>,
{
    let slots = empty_slots(load);
    let before = rss::bytes()?;
    let (actors, sum) = populate(slots).await?;
    let after = rss::bytes()?;
    check_eq("sum of first replies", sum, load.sum())?;
    drop(actors);

    Ok(Measurement::memory(
        after.saturating_sub(before),
        load.count(),
    ))
}

fn empty_slots<R>(load: Load) -> Slots<R> {
    let count = usize::try_from(load.count()).expect("the actor count fits in usize");
    let mut slots = Vec::new();
    slots.resize_with(count, || None);
    slots
}
