//! The work that every system's handler does: counting messages and summing their values.

use std::time::Instant;

use greenroom_benches::{check_eq, clock};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::measurement::{Measurement, RoundResult};
use crate::scenario::Load;

/// The state of an actor that receives tells. Records the time at which the last message arrives.
///
/// Implements `Clone` so that a supervisor can recreate the actor.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    expected: u64,
    counter: Counter,
    report: UnboundedSender<TallyReport>,
}

impl Tally {
    /// Creates a tally that reports to the returned receiver after `expected` messages.
    pub(crate) fn new(expected: u64) -> (Self, TallyReceiver) {
        let (report, reports) = unbounded_channel();
        (
            Self {
                expected,
                counter: Counter::default(),
                report,
            },
            TallyReceiver(reports),
        )
    }

    /// Counts one message, and sends the report if it was the last.
    #[inline]
    pub(crate) fn record(&mut self, value: u64) {
        self.counter.add(value);
        if self.counter.messages == self.expected {
            let report = TallyReport {
                finished: clock::now(),
                counter: self.counter,
            };
            self.report
                .send(report)
                .expect("the report receiver outlives the actors");
        }
    }
}

/// The minimal state of an actor that receives asks.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counter {
    pub(crate) messages: u64,
    pub(crate) sum: u64,
}

impl Counter {
    /// Counts one message and returns the running sum, which is the reply to an ask.
    #[inline]
    pub(crate) fn add(&mut self, value: u64) -> u64 {
        self.messages += 1;
        self.sum = self.sum.wrapping_add(value);
        self.sum
    }
}

/// The final totals of a [`Tally`].
#[derive(Debug, Clone, Copy)]
struct TallyReport {
    finished: Instant,
    counter: Counter,
}

/// The receiver of a round's [`TallyReport`]s.
#[derive(Debug)]
pub(crate) struct TallyReceiver(UnboundedReceiver<TallyReport>);

impl TallyReceiver {
    /// Waits for `actors` reports, verifies that they add up to `load`, and returns the time from
    /// `started` to the last message.
    pub(crate) async fn finish(
        mut self,
        started: Instant,
        load: Load,
        actors: usize,
    ) -> RoundResult {
        let mut finished = started;
        let mut combined = Counter::default();
        for _ in 0..actors {
            let report = self
                .0
                .recv()
                .await
                .ok_or("the actors stopped before handling the last message")?;
            finished = finished.max(report.finished);
            combined.messages += report.counter.messages;
            combined.sum = combined.sum.wrapping_add(report.counter.sum);
        }

        check_eq("handled messages", combined.messages, load.count())?;
        check_eq("sum of message values", combined.sum, load.sum())?;
        Ok(Measurement::time(
            finished.duration_since(started),
            load.count(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    fn run_round(values: impl Iterator<Item = u64>) -> RoundResult {
        let load = Scenario::Spawn.load(0);
        let (mut tally, reports) = Tally::new(load.count());
        values.for_each(|value| tally.record(value));
        drop(tally);

        tokio::runtime::Builder::new_current_thread()
            .build()?
            .block_on(reports.finish(clock::now(), load, 1))
    }

    #[test]
    fn round_fails_on_wrong_or_lost_message() {
        let load = Scenario::Spawn.load(0);
        assert!(run_round(load.values()).is_ok());
        assert!(
            run_round(load.values().map(|value| value.max(1))).is_err(),
            "a wrong value should fail the round"
        );
        assert!(
            run_round(load.values().skip(1)).is_err(),
            "a lost message should fail the round"
        );
    }

    #[test]
    fn split_covers_the_whole_load() {
        let load = Scenario::Memory.load(10);
        assert!(load.split(4).flatten().eq(load.values()));
        assert_eq!(load.sum(), load.values().sum::<u64>());
    }
}
