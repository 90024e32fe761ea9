//! An interval keeps its phase when its actor restarts.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use greenroom_resilience::backoff::{Backoff, Jitter};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::support::{secs, sleep};

/// Records the seconds at which its interval of 10 s ticks.
#[derive(Clone)]
struct Cleaner {
    start: Instant,
    ticks: Arc<Mutex<Vec<u64>>>,
    schedules_on_start: bool,
}

#[actor]
impl Cleaner {
    #[started]
    fn start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        if self.schedules_on_start {
            self.schedule(ctx)?;
        }
        Ok(())
    }

    #[message]
    fn schedule(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        Ok(ctx.set_interval("clean", secs(10), || CleanerMsg::Clean)?)
    }

    #[message]
    fn clean(&mut self) {
        self.ticks.lock().push(self.start.elapsed().as_secs());
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err(Failure::message("injected failure"))
    }

    #[message]
    fn passivate(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }
}

/// Sends each message at its second, and returns the ticks of the first 45 s.
async fn ticks(
    schedules_on_start: bool,
    backoff: Duration,
    messages: impl IntoIterator<Item = (u64, CleanerMsg)>,
) -> Vec<u64> {
    let backoff = Backoff::exponential(backoff..=backoff).jitter(Jitter::None);
    let strategy = Strategy::one_for_one().intensity(u32::MAX, secs(1));
    let system = System::builder("intervals")
        .supervision(strategy.backoff(backoff))
        .build();

    let start = Instant::now();
    let ticks = Arc::default();
    let cleaner = Cleaner {
        start,
        ticks: Arc::clone(&ticks),
        schedules_on_start,
    };
    let actor = system.spawn("cleaner", move || cleaner.clone()).await;
    let actor = actor.expect("the actor starts");

    for (second, message) in messages {
        sleep_until(start + secs(second)).await;
        actor.tell(message).await.expect("tell succeeds");
    }

    sleep(secs(45) - start.elapsed()).await;
    ticks.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn interval_from_started_continues_across_restarts() {
    let failures =
        |seconds: &[u64]| Vec::from_iter(seconds.iter().map(|at| (*at, CleanerMsg::Fail)));

    let frequent = failures(&[7, 14, 21, 28, 35, 42]);
    assert_eq!(ticks(true, secs(1), frequent).await, [10, 20, 30, 40]);

    let long_backoff = ticks(true, secs(25), failures(&[8])).await;
    assert_eq!(
        long_backoff,
        [33, 40],
        "missed ticks should collapse into one"
    );

    // Each instance finds the next bad message waiting, and a tick follows those before it.
    let backlog = failures(&[8, 9, 12, 15, 18, 21, 24, 27, 30, 33, 36, 39]);
    assert_eq!(ticks(true, secs(4), backlog).await, [20, 44]);
}

#[tokio::test(start_paused = true)]
async fn interval_from_a_handler_continues_unless_it_has_lapsed() {
    use CleanerMsg::{Fail, Schedule};

    let soon = [(0, Schedule), (3, Fail), (5, Fail), (8, Schedule)];
    assert_eq!(ticks(false, secs(1), soon).await, [10, 20, 30, 40]);

    let late = [(0, Schedule), (3, Fail), (22, Schedule)];
    assert_eq!(ticks(false, secs(1), late).await, [32, 42]);

    let set_twice = [(0, Schedule), (3, Fail), (5, Schedule), (7, Schedule)];
    assert_eq!(ticks(false, secs(1), set_twice).await, [17, 27, 37]);
}

#[tokio::test(start_paused = true)]
async fn interval_begins_anew_after_a_passivation() {
    let messages = [(3, CleanerMsg::Passivate), (12, CleanerMsg::Clean)];
    assert_eq!(ticks(true, secs(1), messages).await, [12, 22, 32, 42]);
}
