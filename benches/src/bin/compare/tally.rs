//! What the handlers of every system do with a message: count it, and add its number up.

use std::time::Instant;

use greenroom_benches::{check_eq, clock};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::measurement::{Measurement, RoundResult};
use crate::scenario::Load;

/// The state of an actor that is told: stops the clock at the last message.
///
/// It can be cloned, since a supervisor may want to make its actor again.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    expected: u64,
    counter: Counter,
    report: UnboundedSender<TallyReport>,
}

impl Tally {
    /// Counts up to `expected` messages, and what will hear of it.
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

    /// Counts one message, and reports if it was the last.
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
                .expect("whoever waits for the total outlives the actors");
        }
    }
}

/// The state of an actor that is asked, as small as it can be.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counter {
    pub(crate) messages: u64,
    pub(crate) sum: u64,
}

impl Counter {
    /// Counts one message; what all messages so far add up to is the answer to an ask.
    #[inline]
    pub(crate) fn add(&mut self, value: u64) -> u64 {
        self.messages += 1;
        self.sum = self.sum.wrapping_add(value);
        self.sum
    }
}

/// What a [`Tally`] came to.
#[derive(Debug, Clone, Copy)]
struct TallyReport {
    finished: Instant,
    counter: Counter,
}

/// Where the [`Total`]s of a round arrive.
#[derive(Debug)]
pub(crate) struct TallyReceiver(UnboundedReceiver<TallyReport>);

impl TallyReceiver {
    /// Waits for the totals of `actors` and checks that together they are the whole load.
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
                .ok_or("the actors ended before the last message")?;
            finished = finished.max(report.finished);
            combined.messages += report.counter.messages;
            combined.sum = combined.sum.wrapping_add(report.counter.sum);
        }
        check_eq("handled messages", combined.messages, load.count())?;
        check_eq("the sum of the messages", combined.sum, load.sum())?;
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
            "one value is wrong"
        );
        assert!(
            run_round(load.values().skip(1)).is_err(),
            "one message is lost"
        );
    }

    #[test]
    fn split_covers_the_whole_load() {
        let load = Scenario::Memory.load(10);
        assert!(load.split(4).flatten().eq(load.values()));
        assert_eq!(load.sum(), load.values().sum::<u64>());
    }
}
