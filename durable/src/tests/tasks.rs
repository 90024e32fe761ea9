//! A task ends once, keeps its attempts across restarts, and reports whether it may have run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use greenroom::{System, testkit};
use greenroom_machine::SeededRng;
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::effort;
use tokio::time::sleep;

use super::faulty_store::{Faults, FaultyStore};
use super::node::{CALL_TIMEOUT, KEYS, WAIT, ms, random_key, start_runtime};
use super::worker::{BACKOFF, Command, Entry, Job, MAX_ATTEMPTS, Worker, World};
use crate::attempt::{TaskError, TaskOutcome};
use crate::config::DurableConfig;
use crate::entity::definition::{CommandTarget, DurableEntity};

const CALLS: u64 = 100;

/// The tasks of one entity, by the IDs of their jobs.
struct Model<'a> {
    world: &'a World,
    is_fenced: bool,
    coverage: &'a mut Coverage,
    latest: BTreeMap<String, Option<Job>>,
    without_outcome: BTreeSet<u64>,
    cancelled: BTreeSet<u64>,
}

impl Model<'_> {
    fn replay(&mut self, entry: Entry) {
        match entry {
            Entry::Set {
                name,
                job,
                had_task,
            } => {
                let earlier = self.latest.insert(name, job).flatten();
                let earlier = earlier.filter(|job| self.without_outcome.contains(&job.id));
                if had_task {
                    let earlier = earlier.expect("the task has not ended");
                    self.cancelled.insert(earlier.id);
                } else {
                    let is_queued = earlier.is_none_or(|job| job.is_handled_late);
                    assert!(is_queued, "{earlier:?} must still be pending");
                }

                self.without_outcome.extend(job.map(|job| job.id));
            }
            Entry::End(job, outcome) => {
                assert!(
                    self.without_outcome.remove(&job.id),
                    "{job:?} must end once"
                );
                self.check_outcome(job, &outcome);
            }
        }
    }

    fn check_outcome(&mut self, job: Job, outcome: &TaskOutcome<u64>) {
        let attempts = self.check_attempts(job);

        if self.cancelled.contains(&job.id) {
            let may_have_run = matches!(outcome, TaskOutcome::Unknown(_));
            assert_eq!(
                *outcome,
                TaskError::Cancelled { may_have_run }.into(),
                "{job:?}"
            );
            assert!(
                may_have_run || attempts == 0,
                "the attempt of {job:?} must be reported"
            );

            self.coverage
                .add("cancelled early", u64::from(!may_have_run));
            self.coverage.add("cancelled late", u64::from(attempts > 0));
            return;
        }

        if self.is_fenced && matches!(outcome, TaskOutcome::Unknown(TaskError::Exhausted(_))) {
            // Attempts that were lost with their shard count too.
            return self.coverage.add("exhausted", 1);
        }

        let (case, expected) = match (job.failures >= MAX_ATTEMPTS, job.refuses) {
            (true, _) => ("exhausted", TaskError::Exhausted("down".to_owned()).into()),
            (false, true) => ("refused", TaskError::Refused("no".to_owned()).into()),
            (false, false) => ("completed", TaskOutcome::Done(job.id)),
        };
        assert_eq!(*outcome, expected, "{job:?}");

        let needed = MAX_ATTEMPTS.min(job.failures + 1);
        assert!(
            attempts == needed || (self.is_fenced && attempts > needed),
            "{job:?}"
        );
        self.coverage
            .add("lost attempt", u64::from(attempts > needed));
        self.coverage.add(case, 1);
    }

    /// Returns the number of the last attempt, or 0.
    fn check_attempts(&mut self, job: Job) -> u32 {
        let Some(attempts) = self.world.attempts.get(&job.id) else {
            return 0;
        };
        assert!(self.is_fenced || attempts[0].1.attempt == 1, "{job:?}");

        for ((earlier, previous), (at, task)) in attempts.iter().zip(&attempts[1..]) {
            assert_eq!(task.idempotency_key, previous.idempotency_key, "{job:?}");
            assert!(
                task.attempt > previous.attempt,
                "{job:?} must count each attempt"
            );
            assert!(
                task.attempt <= MAX_ATTEMPTS && task.may_be_repeat,
                "{job:?}"
            );
            if self.is_fenced {
                continue;
            }

            assert_eq!(task.attempt, previous.attempt + 1, "{job:?}");
            let due = *earlier + job.duration + BACKOFF;
            assert!(*at >= due, "{job:?} must wait for its backoff");
        }

        let (at, last) = attempts.last().expect("an entry has an attempt");
        assert!(
            *at <= self.world.ends[&job.id],
            "{job:?} must not run after its end"
        );
        last.attempt
    }
}

fn random_command(rng: &mut SeededRng, id: u64) -> Command {
    let job = rng.random_bool(0.8).then(|| Job {
        id,
        is_limited: rng.random_bool(0.5),
        duration: ms(rng.random_below(3) * 60),
        failures: rng.random_below(6).saturating_sub(2) as u32,
        refuses: rng.random_bool(0.2),
        is_handled_late: rng.random_bool(0.2),
    });
    Command::Set(rng.random_below(3).to_string(), job)
}

/// Makes random calls under `faults`, waits for all tasks, and returns the log of each entity.
async fn play(system: &System, seed: u64, faults: Faults, worker: Worker) -> Vec<Vec<Entry>> {
    let store = Arc::new(FaultyStore::with_seed(seed));
    let runtime = start_runtime(system, &store).await;

    // With few slots, tasks also wait in the store.
    let config = DurableConfig::default().max_running_tasks(3);
    let started = runtime.start::<Worker>(config, move |_| worker.clone());
    started.await.expect("the name is free");

    let workers = runtime.entities::<Worker>();
    let read = async |key| {
        let entity = workers.get(&key);
        let call = entity.call_command::<Vec<Entry>>(Command::Read);
        call.timeout(CALL_TIMEOUT).await.expect("a reply")
    };
    join_all((0..KEYS).map(&read)).await;

    store.set_faults(faults);
    let mut rng = SeededRng::new(!seed);
    let calls = (0..CALLS).map(|id| {
        let entity = workers.get(&random_key(&mut rng));
        let delay = ms(rng.random_below(3_000));
        let command = random_command(&mut rng, id);
        async move {
            sleep(delay).await;
            let call = entity.call_command::<()>(command);
            call.timeout(CALL_TIMEOUT).await.expect("a reply");
        }
    });
    join_all(calls).await;

    store.set_faults(Faults::None);
    let engine = &runtime
        .registered(Worker::NAME)
        .expect("it is hosted")
        .engine;
    let is_settled = async || {
        let now = engine.wall_time();
        let unfinished = engine.read(|engine| engine.unfinished_tasks(now));
        unfinished.is_empty() && store.task_records() + store.undelivered() == 0
    };
    WAIT.until("all tasks end and free their slots", is_settled)
        .await;

    join_all((0..KEYS).map(&read)).await
}

#[test]
fn tasks_end_once_and_keep_their_attempts_under_random_faults() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..4), |seed| {
        let faults = [Faults::Errors, Faults::ErrorsAndFencing][seed as usize % 2];
        let worker = Worker::default();
        let scenario = async |system: System| play(&system, seed, faults, worker.clone()).await;
        let logs = testkit::run(seed, scenario);

        let calls = logs
            .iter()
            .flatten()
            .filter(|entry| matches!(entry, Entry::Set { .. }));
        assert_eq!(
            calls.count() as u64,
            CALLS,
            "each call must take effect once"
        );

        for log in logs {
            let mut model = Model {
                world: &worker.0.lock(),
                is_fenced: faults == Faults::ErrorsAndFencing,
                coverage: &mut coverage,
                latest: BTreeMap::new(),
                without_outcome: BTreeSet::new(),
                cancelled: BTreeSet::new(),
            };
            for entry in log {
                model.replay(entry);
            }
            assert_eq!(model.without_outcome, BTreeSet::new(), "each task must end");
        }
    });

    if effort::IS_FULL {
        coverage.require(["completed", "refused", "exhausted"].map(|case| (case, 1)));
        let cases = ["cancelled early", "cancelled late", "lost attempt"];
        coverage.require(cases.map(|case| (case, 1)));
    }
}
