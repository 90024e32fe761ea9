//! The scenario shared by all rows of the delivery table: one message is being handled, tells and
//! asks are queued behind it, an event occurs, and one more message is sent.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{DeadLetter, DeadLetterReason};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::support::{Command, HandlerAction, Harness, settle};

/// The numbers of the tells and asks queued behind the current message, which is number 0.
pub(crate) const TELLS: [u32; 2] = [1, 3];
pub(crate) const ASKS: [u32; 2] = [2, 4];
/// The number of the tell that is sent after the event.
pub(crate) const LATE_TELL: u32 = 5;
/// The stop grace period of every actor in the scenario.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// The handler takes the given action, and the supervisor makes the given decision.
    HandlerEnds(HandlerAction, OnFailure),
    /// A sibling fails. The handler finishes within the grace period, or never.
    SiblingFails {
        within_grace: bool,
    },
    /// `stop()` is called. The handler takes the given action, or never finishes if `None`.
    Stop(Option<HandlerAction>),
    Kill,
}

/// The outcome of every message in a scenario.
#[derive(Debug)]
pub(crate) struct Report {
    /// The numbers of the messages that were handled successfully, in order.
    pub(crate) handled: Vec<u32>,
    pub(crate) current_ask: Result<u32, AskError>,
    pub(crate) queued_asks: Vec<Result<u32, AskError>>,
    /// The time from the event until the last queued ask completed.
    pub(crate) asks_elapsed: Duration,
    pub(crate) late_tell: Result<(), &'static str>,
    pub(crate) dead_letters: Vec<DeadLetter>,
}

impl Report {
    /// Returns the dead-letter reason of the message that was being handled.
    #[track_caller]
    pub(crate) fn current_dead_letter(&self) -> &DeadLetterReason {
        let mut matching = self
            .dead_letters
            .iter()
            .filter(|dead_letter| dead_letter.variant == "Block");
        let dead_letter = matching
            .next()
            .expect("the current message is a dead letter");
        assert!(matching.next().is_none(), "expected a single dead letter");

        &dead_letter.reason
    }

    /// Returns the numbers of the dead letters that have the reason `Stopped` and carry their
    /// message.
    pub(crate) fn stopped_dead_letters(&self) -> Vec<u32> {
        let stopped = self
            .dead_letters
            .iter()
            .filter(|dead_letter| matches!(dead_letter.reason, DeadLetterReason::Stopped));
        stopped
            .filter_map(|dead_letter| dead_letter.take_message::<Command>())
            .map(|message| message.number())
            .collect()
    }

    /// Returns whether the tell sent after the event was accepted and handled.
    pub(crate) fn late_tell_was_handled(&self) -> bool {
        self.late_tell.is_ok() && self.handled.contains(&LATE_TELL)
    }

    #[track_caller]
    pub(crate) fn assert_handled(&self, numbers: [u32; 2]) {
        let handled: Vec<_> = self
            .handled
            .iter()
            .filter(|n| numbers.contains(n))
            .collect();
        assert_eq!(handled, [&numbers[0], &numbers[1]], "{:?}", self.handled);
    }
}

pub(crate) type AskHandle = JoinHandle<(Result<u32, AskError>, Instant)>;

pub(crate) fn spawn_ask(
    actor: &ActorRef<Command>,
    make_message: impl FnOnce(Reply<u32>) -> Command + Send + 'static,
) -> AskHandle {
    let actor = actor.clone();
    tokio::spawn(async move { (actor.ask(make_message).await, Instant::now()) })
}

fn strategy(scenario: Scenario) -> Strategy {
    match scenario {
        Scenario::HandlerEnds(_, decision) => Strategy::one_for_one().on_failure(move |_| decision),
        Scenario::SiblingFails { .. } => Strategy::one_for_all(),
        Scenario::Stop(_) | Scenario::Kill => Strategy::one_for_one(),
    }
}

/// Runs `scenario`, which corresponds to one row of the delivery table.
pub(crate) async fn run_scenario(scenario: Scenario) -> Report {
    let system = System::builder("delivery")
        .supervision(strategy(scenario))
        .stop_grace(STOP_GRACE)
        .build();
    let mut dead_letters = system.dead_letters(100);
    let harness = Harness::default();
    let actor = system.spawn("actor", harness.recorder()).await.unwrap();
    let sibling = system.spawn("sibling", harness.recorder()).await.unwrap();
    let action = match scenario {
        Scenario::HandlerEnds(action, _) | Scenario::Stop(Some(action)) => action,
        _ => HandlerAction::Reply,
    };

    let current = spawn_ask(&actor, move |reply| Command::Block(0, action, reply));
    settle().await;

    let mut queued_asks = Vec::new();
    for (tell, number) in TELLS.into_iter().zip(ASKS) {
        actor.try_tell(Command::Record(tell)).unwrap();
        queued_asks.push(spawn_ask(&actor, move |reply| Command::Get(number, reply)));
        settle().await;
    }

    let start = Instant::now();
    trigger(scenario, &harness, &actor, &sibling).await;
    settle().await;

    let late_tell = actor
        .try_tell(Command::Record(LATE_TELL))
        .map_err(|error| match error {
            TrySendError::Stopped(Command::Record(LATE_TELL)) => "stopped, message returned",
            _ => "unexpected error",
        });

    let (current_ask, _) = current.await.unwrap();
    let mut report = Report {
        handled: Vec::new(),
        current_ask,
        queued_asks: Vec::new(),
        asks_elapsed: Duration::ZERO,
        late_tell,
        dead_letters: Vec::new(),
    };

    for ask in queued_asks {
        let (result, finished_at) = ask.await.unwrap();
        report.queued_asks.push(result);
        report.asks_elapsed = finished_at - start;
    }

    tokio::time::sleep(Duration::from_secs(10)).await;
    report.handled = harness.handled();
    report.dead_letters = std::iter::from_fn(|| dead_letters.try_recv()).collect();
    report
}

async fn trigger(
    scenario: Scenario,
    harness: &Harness,
    actor: &ActorRef<Command>,
    sibling: &ActorRef<Command>,
) {
    let within_grace = match scenario {
        Scenario::HandlerEnds(..) => true,
        Scenario::SiblingFails {
            within_grace: in_time,
        } => {
            sibling.try_tell(Command::Fail).unwrap();
            in_time
        }
        Scenario::Stop(action) => {
            actor.stop();
            action.is_some()
        }
        Scenario::Kill => {
            actor.kill();
            false
        }
    };

    if !matches!(scenario, Scenario::HandlerEnds(..)) {
        settle().await;
    }

    if within_grace {
        harness.release();
    }
}
