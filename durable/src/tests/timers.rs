//! A timer fires once and never early, unless it is replaced, cancelled or discarded.

use futures::future::join3;
use greenroom_machine::SeededRng;
use greenroom_resilience::Backoff;
use greenroom_support::effort;
use tokio::time::sleep;

use super::faulty_store::Faults;
use super::node::{Step, TestNode, for_nodes, ms};
use super::recorder::{Action, Alarm, Entry, LoggedTick};
use crate::config::DurableConfig;
use crate::wall_time::millis;

/// Due times are multiples of this, so that more are equal than fit into a page.
const GRID: u64 = 200;

/// A timer that is set.
#[derive(Debug)]
struct Timer {
    alarm: Alarm,
    due: u64,
    /// The later of `due` and the time at which it was set.
    queued_for: u64,
}

/// The timers of one entity, in the order in which they were set.
struct Model<'a> {
    node: &'a TestNode,
    timers: Vec<Timer>,
}

impl Model<'_> {
    fn replay(&mut self, entry: &Entry) {
        match &entry.action {
            Action::SetTimer(alarm) => {
                self.remove(&alarm.name, "replaced");
                self.timers.push(Timer {
                    alarm: alarm.clone(),
                    due: alarm.due,
                    queued_for: alarm.due.max(entry.now),
                });
            }
            Action::CancelTimer(name) => self.remove(name, "cancelled"),
            Action::Ring(alarm) => self.fire(alarm, entry),
            _ => {}
        }
    }

    fn remove(&mut self, name: &str, case: &'static str) {
        let len = self.timers.len();
        self.timers.retain(|timer| timer.alarm.name != name);
        self.node.count(case, self.timers.len() < len);
    }

    fn fire(&mut self, alarm: &Alarm, entry: &Entry) {
        let Some(index) = self.timers.iter().position(|timer| timer.alarm == *alarm) else {
            panic!("only a timer that is set may fire: {entry:?}");
        };
        let timer = self.timers.remove(index);

        let due = timer.due;
        assert!(entry.now >= due, "it must not fire early: {entry:?}");
        let missed = alarm.period.map_or(0, |period| (entry.now - due) / period);
        assert_eq!(entry.tick, Some(LoggedTick { due, missed }), "{entry:?}");
        self.node.count("missed tick", missed > 0);

        let is_tied =
            |other: &Timer| other.queued_for == timer.queued_for && !other.alarm.is_poison;
        let (earlier, later) = self.timers.split_at(index);
        let is_first = !earlier.iter().any(is_tied);
        assert!(is_first, "{timer:?} must not overtake any of {earlier:?}");
        self.node.count("equal due time", later.iter().any(is_tied));

        if let Some(period) = alarm.period
            && entry.now < alarm.until
        {
            let next = due + (missed + 1) * period;
            self.timers.push(Timer {
                alarm: timer.alarm,
                due: next,
                queued_for: next,
            });
        }
    }
}

fn random_step(rng: &mut SeededRng, id: u64, start: u64) -> Step {
    let name = rng.random_below(4).to_string();
    let mut step = Step::random(rng, Action::CancelTimer(name.clone()));
    if rng.random_bool(0.85) {
        let due = (start + millis(step.delay) + rng.random_below(700)) / GRID * GRID;
        step.action = Action::SetTimer(Alarm {
            id,
            name,
            due,
            period: rng.random_bool(0.15).then_some(70),
            until: due + 400,
            is_poison: rng.random_bool(0.08),
        });
    }
    step
}

async fn scenario(node: &TestNode, rng: &mut SeededRng) {
    let start = node.now();
    let script = (0..150).map(|id| random_step(rng, id, start));
    node.play(script.collect()).await;
    check(node).await;
}

/// Waits for the remaining timers, and compares the log of each entity with the model.
async fn check(node: &TestNode) {
    node.settle().await;

    for log in node.logs().await {
        let timers = Vec::new();
        let mut model = Model { node, timers };
        for entry in &log {
            model.replay(entry);
        }

        model.timers.retain(|timer| !timer.alarm.is_poison);
        assert!(model.timers.is_empty(), "not fired: {:?}", model.timers);
    }
}

#[test]
fn timers_fire_once_and_never_early_under_random_faults() {
    // With two recipients, only four due timers are read at once.
    let config = DurableConfig::default()
        .max_concurrent_recipients(2)
        .max_attempts(2)
        .backoff(Backoff::exponential(ms(5)..=ms(20)));

    let coverage = for_nodes(effort::seeds(0..4), &config, &scenario);

    if effort::IS_FULL {
        coverage.require(["lost response", "fenced write", "discarded"].map(|case| (case, 1)));
        let cases = ["replaced", "cancelled", "missed tick", "equal due time"];
        coverage.require(cases.map(|case| (case, 1)));
    }
}

/// The first timer fires between two slow calls, and its commit is lost. The second one waits in
/// the mailbox until the shard has been claimed again.
async fn lose_the_first_tick(node: &TestNode, _: &mut SeededRng) {
    node.store.set_faults(Faults::None);

    let due = node.now() + 1_000;
    for id in 0..2 {
        let alarm = Alarm {
            id,
            name: id.to_string(),
            due,
            period: None,
            until: due,
            is_poison: false,
        };
        let step = Step {
            delay: ms(0),
            key: 0,
            action: Action::SetTimer(alarm),
            request_id: None,
        };
        node.call(step).await;
    }

    node.store.set_faults(Faults::WriteOutage);
    let fence = async {
        sleep(ms(3_000)).await;
        node.store.fence();
        node.store.set_faults(Faults::None);
    };
    let first = node.block(0, ms(0), ms(2_000));
    let second = node.block(0, ms(1_500), ms(2_000));
    join3(first, second, fence).await;

    check(node).await;
}

#[test]
fn timer_does_not_overtake_one_whose_commit_is_lost() {
    let coverage = for_nodes(
        effort::seeds(0..2),
        &DurableConfig::default(),
        &lose_the_first_tick,
    );

    if effort::IS_FULL {
        coverage.require([("equal due time", 1)]);
    }
}
