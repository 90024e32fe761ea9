//! The law of a default pool: whatever happens to its workers, no job waits while one of them is
//! free, and each job starts exactly once.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use greenroom::prelude::*;
use greenroom::supervision::OnFailure;
use greenroom::testkit::{self, for_seeds};
use greenroom::{ActorState, StreamEvent};
use greenroom_sim::Coverage;
use greenroom_support::effort;
use parking_lot::Mutex;

use crate::random_ops::rng::SplitMix64;
use crate::support::{ms, one_for_all, one_for_one, rest_for_one, secs, sleep};

/// What a worker does at the end of a job.
#[derive(Debug, Clone, Copy)]
enum Ending {
    Succeed,
    Fail,
    Panic,
    Stop,
    Passivate,
}

#[derive(Debug, Clone)]
enum Msg {
    Job {
        number: usize,
        time: Duration,
        ending: Ending,
    },
    /// A broadcast, which follows this many jobs.
    After(usize),
    /// An item of the worker's own stream, which occupies it without its mailbox.
    Chore(Duration),
}

#[derive(Default)]
struct Ledger {
    /// How often each accepted job has started.
    starts: Vec<u32>,
    failures: u64,
    /// The streams of the instances, most recent last.
    chores: Vec<UnboundedSender<Duration>>,
    overtaken_jobs: usize,
}

impl Ledger {
    fn waiting_among_first(&self, jobs: usize) -> usize {
        self.starts[..jobs]
            .iter()
            .filter(|starts| **starts == 0)
            .count()
    }
}

struct Worker {
    ledger: Arc<Mutex<Ledger>>,
    has_chores: bool,
}

impl Actor for Worker {
    type Msg = Msg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        sleep(ms(3)).await;

        if self.has_chores {
            let (sender, chores) = unbounded();
            self.ledger.lock().chores.push(sender);
            ctx.attach_stream(chores, |event| match event {
                StreamEvent::Item(time) => Msg::Chore(time),
                _ => Msg::Chore(Duration::ZERO),
            })?;
        }
        Ok(())
    }

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        let (time, ending) = match message {
            Msg::Job {
                number,
                time,
                ending,
            } => {
                self.ledger.lock().starts[number] += 1;
                (time, ending)
            }
            // A worker that is being removed leaves the jobs to the others.
            Msg::After(_) if ctx.myself().is_stopped() => return Ok(()),
            Msg::After(jobs) => {
                let mut ledger = self.ledger.lock();
                ledger.overtaken_jobs += ledger.waiting_among_first(jobs);
                return Ok(());
            }
            Msg::Chore(time) => (time, Ending::Succeed),
        };

        if !time.is_zero() {
            sleep(time).await;
        }

        self.ledger.lock().failures += u64::from(matches!(ending, Ending::Fail | Ending::Panic));
        match ending {
            Ending::Succeed => {}
            Ending::Fail => return Err(Failure::message("injected failure")),
            // Unlike `panic!`, this prints nothing.
            Ending::Panic => std::panic::resume_unwind(Box::new("injected panic")),
            Ending::Stop => ctx.stop(),
            Ending::Passivate => ctx.passivate(),
        }
        Ok(())
    }
}

struct Scenario {
    rng: SplitMix64,
    system: System,
    pool: Pool<Msg>,
    ledger: Arc<Mutex<Ledger>>,
    escalates: bool,
    coverage: Coverage,
}

impl Scenario {
    async fn start(seed: u64) -> Self {
        let mut rng = SplitMix64::new(seed);
        let system = System::builder("random").seed([0; 32]);
        let system = system
            .stop_grace(secs(3_600))
            .default_timeout(secs(3_600))
            .build();

        let ledger = Arc::<Mutex<Ledger>>::default();
        let has_chores = rng.choose(&[false, true]);
        let shared = Arc::clone(&ledger);
        let factory = move || Worker {
            ledger: Arc::clone(&shared),
            has_chores,
        };

        let escalates = rng.below(6) == 0;
        let strategy = match rng.below(5) {
            _ if escalates => one_for_one().on_failure(|_| OnFailure::Escalate),
            0 => one_for_all(),
            1 => rest_for_one(),
            _ => one_for_one(),
        };
        let capacity = rng.choose(&[2, 1_000]);
        let mut pool = system
            .pool("pool", rng.choose(&[1, 2, 4, 8]), factory)
            .supervision(strategy.intensity(u32::MAX, secs(1)))
            .mailbox(move |mailbox| mailbox.capacity(capacity));
        if rng.below(4) == 0 {
            pool = pool.on_dedicated_threads();
        }

        Self {
            pool: pool.await.expect("the pool starts"),
            rng,
            system,
            ledger,
            escalates,
            coverage: Coverage::default(),
        }
    }

    async fn step(&mut self) {
        match self.rng.below(12) {
            0 => {
                let workers = self.rng.choose(&[1, 2, 3, 6]);
                let pool = self.pool.clone();
                tokio::spawn(async move { pool.resize(workers).await });
            }
            1 => {
                let jobs = self.ledger.lock().starts.len();
                for worker in self.pool.workers() {
                    // A refusal is fine, because this is no job.
                    drop(worker.try_tell(Msg::After(jobs)));
                }
            }
            2 => {
                let chores = &self.ledger.lock().chores;
                if let Some(worker) = chores.iter().rev().nth(self.rng.below(3) as usize) {
                    drop(worker.unbounded_send(ms(200)));
                }
            }
            3..=5 => sleep(ms(self.rng.choose(&[1, 10, 300]))).await,
            _ => (0..self.rng.choose(&[1, 1, 2, 12])).for_each(|_| self.submit()),
        }
    }

    fn submit(&mut self) {
        use Ending::{Fail, Panic, Passivate, Stop, Succeed};

        let job = Msg::Job {
            number: self.ledger.lock().starts.len(),
            time: ms(self.rng.choose(&[0, 0, 1, 5, 5, 500])),
            ending: match self.rng.below(8) {
                0 => self.rng.choose(&[Fail, Panic, Stop, Passivate]),
                _ => Succeed,
            },
        };

        let result = match self.rng.below(2) {
            0 => self.pool.try_tell(job),
            _ => self.pool.actor_ref().adapt(|job| job).try_tell(job),
        };
        match result {
            Ok(()) => self.ledger.lock().starts.push(0),
            Err(TrySendError::Full(_)) => self.coverage.add("full queue", 1),
            Err(error) => panic!("a running pool refuses a job: {error}"),
        }
    }

    /// Lets all tasks run without advancing the clock, and checks that no worker is then free while
    /// a job waits.
    async fn check(&mut self) {
        for _ in 0..40 {
            tokio::task::yield_now().await;
        }

        let ledger = self.ledger.lock();
        if ledger.waiting_among_first(ledger.starts.len()) == 0 {
            return;
        }

        let snapshot = self.system.inspect();
        let is_pool_stopping = self.pool.actor_ref().is_stopped();
        for worker in snapshot.actors.iter().filter(|actor| actor.tree_depth == 2) {
            let is_free = match worker.state {
                ActorState::Running => !worker.is_handling,
                ActorState::Passivated => true,
                _ => false,
            };
            assert!(!is_free, "a job waits for {}:\n{snapshot}", worker.path);

            if worker.state == ActorState::Restarting {
                self.coverage.add("job beside a failed worker", 1);
            }
        }

        if is_pool_stopping {
            self.coverage.add("job in a stopping pool", 1);
        }
    }
}

async fn run(seed: u64) -> Coverage {
    testkit::allow_panics();
    let mut scenario = Scenario::start(seed).await;
    for _ in 0..40 {
        scenario.step().await;
        scenario.check().await;
    }

    scenario.pool.stop();
    scenario.check().await;
    scenario.pool.terminated().await;

    let ledger = scenario.ledger.lock();
    let dead_letters = scenario.system.dead_letter_counts();
    assert!(ledger.starts.iter().all(|starts| *starts <= 1));
    assert_eq!(ledger.overtaken_jobs, 0);
    assert_eq!(dead_letters.failed, ledger.failures);

    // A stopping worker cannot escalate and terminates instead, so such a pool can run out of them.
    let dropped = ledger.waiting_among_first(ledger.starts.len()) as u64;
    let may_drop = if scenario.escalates {
        dead_letters.stopped
    } else {
        0
    };
    assert!(dropped <= may_drop, "{dropped} jobs are lost");

    scenario.coverage
}

#[test]
fn no_job_waits_beside_a_free_worker_or_is_lost_under_random_faults() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..200), |seed| {
        coverage += testkit::run(seed, async |_| run(seed).await);
    });

    if effort::IS_FULL {
        coverage.require([
            ("full queue", 1),
            ("job beside a failed worker", 1),
            ("job in a stopping pool", 1),
        ]);
    }
}
