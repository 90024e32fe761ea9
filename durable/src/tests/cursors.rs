//! A projection gets the events of each entity in order and without a gap, despite the retention.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join, join_all};
use greenroom::{ActorResult, Failure};
use greenroom_machine::SeededRng;
use greenroom_resilience::Backoff;
use greenroom_support::effort;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::messages::received;
use super::node::{KEYS, Step, TestNode, WAIT, for_nodes, ms};
use super::recorder::{Action, Entry, Letter, Recorder};
use crate::config::DurableConfig;
use crate::entity::definition::CommandTarget;
use crate::projection::{Change, FeedItem, Outbox, Projection, ProjectionAction, ProjectionRef};

/// What the handler of the projection `audit` has seen. It asserts nothing itself, because the
/// projection would catch the panic and retry.
struct Audit {
    rng: SeededRng,
    /// The items that the handler has accepted, in the order in which it got them.
    items: Vec<FeedItem<Recorder>>,
    /// The highest number for which the handler has returned, by entity.
    finished: BTreeMap<u32, u64>,
    starts: u64,
}

impl Audit {
    fn begin(&mut self, item: FeedItem<Recorder>) -> ActorResult {
        self.starts += 1;
        if self.rng.random_bool(0.05) {
            return Err(Failure::message("it fails for now"));
        }

        self.items.push(item);
        Ok(())
    }

    fn finish(&mut self, key: u32, number: u64) {
        let finished = self.finished.entry(key).or_default();
        *finished = number.max(*finished);
    }

    /// Compares the items of the entity `key` with its `log`.
    fn check(&self, node: &TestNode, key: u32, log: &[Entry]) {
        let mut previous = 0;
        for item in self.items.iter().filter(|item| item.key == key) {
            // A new owner continues at the stored cursor, which can be behind.
            let is_repeat = node.is_fenced && item.number <= previous;
            let is_expected = is_repeat || item.number == previous + 1;
            assert!(is_expected, "{item:?} must not follow item {previous}");

            let entry = log[item.number as usize - 1].clone();
            assert_eq!(item.change, Change::Event(entry));

            node.count("repeated item", is_repeat);
            previous = item.number;
        }

        assert_eq!(previous, log.len() as u64, "the last item of {key}");
    }
}

fn auditing(audit: Arc<Mutex<Audit>>) -> Projection<Recorder> {
    let handler = move |item: FeedItem<Recorder>| {
        let key = item.key;
        let number = item.number;
        let result = audit.lock().begin(item);

        let audit = Arc::clone(&audit);
        async move {
            sleep(ms(number % 4)).await;
            if result.is_ok() {
                audit.lock().finish(key, number);
            }
            result
        }
    };
    Projection::at_least_once("audit", handler)
}

/// Returns the letter that the projection `forward` sends for an `entry` of the entity `key`.
fn forwarded(key: u32, entry: &Entry) -> Option<Letter> {
    let Action::Note(id) = entry.action else {
        return None;
    };

    Some(Letter {
        id,
        to: (key + 1) % KEYS,
        failures: 0,
        is_poison: false,
    })
}

fn forwarding() -> Projection<Recorder> {
    Projection::to_entities("forward", |item: FeedItem<Recorder>, outbox: &Outbox| {
        let from = item.key;
        if let Change::Event(entry) = &item.change
            && let Some(letter) = forwarded(from, entry)
        {
            let outgoing = outbox.send::<Recorder>(&letter.to);
            outgoing.call_command::<()>(Action::Receive { from, letter });
        }
        Ok(())
    })
}

/// The projection `audit`, and what it has seen.
struct Auditor<'a> {
    node: &'a TestNode,
    projection: ProjectionRef<Recorder>,
    audit: Arc<Mutex<Audit>>,
}

impl Auditor<'_> {
    /// Makes a call, and checks that a wait for its entity ends only after its event is handled.
    async fn call_and_wait(&self, step: Step) {
        let key = step.key;
        let number = self.node.call(step).await;

        if self.projection.wait_for(&key, ms(100)).await.is_ok() {
            let finished = self.audit.lock().finished.get(&key).copied();
            assert!(finished >= Some(number), "waited for {number} of {key}");
            self.node.count("wait", true);
        }
    }

    /// Pauses the projection twice, so that it falls behind the retention and by several pages.
    async fn pause_twice(&self) {
        for _ in 0..2 {
            sleep(ms(600)).await;
            self.control(ProjectionAction::Pause).await;

            let starts = self.audit.lock().starts;
            sleep(ms(600)).await;
            assert_eq!(self.audit.lock().starts, starts, "it is paused");

            self.control(ProjectionAction::Resume).await;
        }
    }

    async fn control(&self, action: ProjectionAction) {
        let is_done = async || self.projection.control(action).await.is_ok();
        WAIT.until("the projection is paused or resumed", is_done)
            .await;
    }
}

/// Waits until `projection` has stored its cursors at the end, and returns the deleted items.
async fn catch_up(projection: &ProjectionRef<Recorder>) -> u64 {
    let is_done = async || {
        let status = projection.status().await;
        matches!(status, Ok(Some(status)) if status.remaining == 0)
    };
    WAIT.until("the projection catches up", is_done).await;

    let status = projection.status().await.expect("the store answers");
    status.map_or(0, |status| status.deleted)
}

async fn scenario(node: &TestNode, rng: &mut SeededRng) {
    let start = |projection: Projection<Recorder>| {
        let projection = projection
            .batch_size(8)
            .backoff(Backoff::exponential(ms(5)..=ms(20)));
        node.runtime.project(projection).expect("it is valid")
    };

    let audit = Arc::new(Mutex::new(Audit {
        rng: SeededRng::new(rng.next_u64()),
        items: Vec::new(),
        finished: BTreeMap::new(),
        starts: 0,
    }));
    let forward = start(forwarding());
    let auditor = Auditor {
        node,
        projection: start(auditing(Arc::clone(&audit))),
        audit,
    };

    let script = (0..100).map(|id| Step::random(rng, Action::Note(id)));
    let calls = join_all(script.map(|step| auditor.call_and_wait(step)));
    join(calls, auditor.pause_twice()).await;

    // The first one stops the faults, and the second waits for the last forwarded letters.
    node.settle().await;
    catch_up(&forward).await;
    node.settle().await;

    let deleted = catch_up(&auditor.projection).await;
    node.count("trimmed feed", deleted > 0);

    let logs = node.logs().await;
    for (key, log) in (0..KEYS).zip(&logs) {
        auditor.audit.lock().check(node, key, log);

        let expected: Vec<_> = log
            .iter()
            .filter_map(|entry| forwarded(key, entry))
            .collect();
        let actual = received(&logs[((key + 1) % KEYS) as usize], key);
        assert_eq!(actual, expected, "the letters for the events of {key}");
    }
}

#[test]
fn projections_miss_and_reorder_nothing_under_random_faults() {
    let config = DurableConfig::default()
        .snapshot_interval(5)
        .event_retention(ms(20));

    let coverage = for_nodes(effort::seeds(0..4), &config, &scenario);

    if effort::IS_FULL {
        coverage.require(["short page", "fenced write", "repeated item"].map(|case| (case, 1)));
        coverage.require(["wait", "trimmed feed"].map(|case| (case, 1)));
    }
}
