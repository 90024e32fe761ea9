//! The leaf actor of the soak test, its scenarios and its counters.

use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::prelude::*;

/// Long enough for a slow host to schedule any one of the actors. A passing test never reaches it.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(600);

/// The scripted outcome of a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Survives,
    FailsOnce,
    Finishes,
    FailsFatally,
    Killed,
}

impl Scenario {
    /// Returns the scenario of the leaf with index `number` in its branch.
    pub(crate) fn for_leaf(number: u64) -> Self {
        match number % 100 {
            7 | 17 | 27 | 37 | 47 | 57 | 67 | 77 | 87 | 97 => Self::FailsOnce,
            5 | 25 | 45 | 65 | 85 => Self::Finishes,
            11 => Self::FailsFatally,
            3 | 53 => Self::Killed,
            _ => Self::Survives,
        }
    }

    /// Returns the number of leaves per branch that have this scenario.
    pub(crate) fn count(self) -> u64 {
        (0..crate::soak::tree::LEAVES)
            .filter(|number| Self::for_leaf(*number) == self)
            .count() as u64
    }

    /// Returns the messages to send to a leaf with this scenario.
    pub(crate) fn script(self) -> Vec<Message> {
        let last = match self {
            Self::Survives | Self::Killed => {
                return vec![Message::Work, Message::Work, Message::Work];
            }
            Self::FailsOnce => Message::Fail,
            Self::Finishes => Message::Finish,
            Self::FailsFatally => Message::FailFatally,
        };
        vec![Message::Work, Message::Work, last, Message::Work]
    }

    /// Returns whether the script terminates the leaf.
    pub(crate) fn terminates(self) -> bool {
        matches!(self, Self::Finishes | Self::FailsFatally)
    }

    /// Returns the leaf's count after its script. A restart resets the count.
    pub(crate) fn final_count(self) -> u64 {
        if self == Self::FailsOnce { 1 } else { 3 }
    }
}

/// The numbers of accepted tells, answered asks and refused sends.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SendCounts {
    pub(crate) tells: u64,
    pub(crate) answers: u64,
    pub(crate) refused: u64,
}

impl AddAssign for SendCounts {
    fn add_assign(&mut self, other: Self) {
        self.tells += other.tells;
        self.answers += other.answers;
        self.refused += other.refused;
    }
}

#[derive(Default)]
struct Counts {
    created: AtomicU64,
    dropped: AtomicU64,
    handled: AtomicU64,
    stopped: AtomicU64,
}

/// Counters shared by all leaves.
#[derive(Clone, Default)]
pub(crate) struct LeafStats(Arc<Counts>);

impl LeafStats {
    pub(crate) fn created(&self) -> u64 {
        self.0.created.load(Ordering::SeqCst)
    }

    pub(crate) fn alive(&self) -> u64 {
        self.created() - self.0.dropped.load(Ordering::SeqCst)
    }

    pub(crate) fn handled(&self) -> u64 {
        self.0.handled.load(Ordering::SeqCst)
    }

    pub(crate) fn stopped(&self) -> u64 {
        self.0.stopped.load(Ordering::SeqCst)
    }
}

pub(crate) enum Message {
    Work,
    Fail,
    FailFatally,
    Finish,
    Count(Reply<u64>),
}

pub(crate) struct Leaf {
    stats: LeafStats,
    count: u64,
}

impl Leaf {
    pub(crate) fn new(stats: &LeafStats) -> Self {
        stats.0.created.fetch_add(1, Ordering::SeqCst);
        Self {
            stats: stats.clone(),
            count: 0,
        }
    }

    fn record_handled(&self) {
        self.stats.0.handled.fetch_add(1, Ordering::SeqCst);
    }
}

impl Drop for Leaf {
    fn drop(&mut self) {
        self.stats.0.dropped.fetch_add(1, Ordering::SeqCst);
    }
}

/// The error on which the supervisor stops a leaf instead of restarting it.
#[derive(Debug)]
pub(crate) struct FatalError;

impl std::fmt::Display for FatalError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("fatal error")
    }
}

impl std::error::Error for FatalError {}

impl Actor for Leaf {
    type Msg = Message;

    async fn handle(&mut self, message: Message, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Message::Work => self.count += 1,
            Message::Fail => return Err(Failure::message("transient error")),
            Message::FailFatally => return Err(FatalError.into()),
            Message::Finish => ctx.stop(),
            Message::Count(reply) => {
                reply.send(self.count);
                return Ok(());
            }
        }

        self.record_handled();
        Ok(())
    }

    async fn stopped(&mut self, _reason: StopReason, _ctx: &mut Context<Self>) -> ActorResult {
        self.stats.0.stopped.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}
