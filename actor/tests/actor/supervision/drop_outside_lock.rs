//! A parent drops user values, such as failure errors and child cells, outside the lock on its
//! children.

use std::fmt;
use std::sync::{Arc, OnceLock, mpsc};

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use parking_lot::Mutex;

use crate::support::*;

/// On drop, records whether another thread can lock the children of every actor in the system.
struct LockProbe {
    system: System,
    results: ProbeResults,
}

type ProbeResults = Arc<Mutex<Vec<bool>>>;

impl Drop for LockProbe {
    fn drop(&mut self) {
        let system = self.system.clone();
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            // A snapshot shares the failures, so it must be gone before the runtime continues.
            let count = system.inspect().actors.len();
            let _ = sender.send(count);
        });

        // The timeout elapses only if a lock is held, which fails the test.
        let unlocked = receiver.recv_timeout(secs(5)).is_ok();
        self.results.lock().push(unlocked);
    }
}

impl fmt::Debug for LockProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lock probe")
    }
}

impl fmt::Display for LockProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lock probe")
    }
}

impl std::error::Error for LockProbe {}

#[derive(Clone)]
struct Fixture {
    system: System,
    harness: Harness,
    results: ProbeResults,
}

impl Fixture {
    fn new() -> Self {
        Self {
            system: System::new("unlocked"),
            harness: Harness::default(),
            results: ProbeResults::default(),
        }
    }

    async fn with_parent(parent: TestActorSpec) -> Self {
        let fixture = Self::new();
        fixture.harness.spawn(&fixture.system, &parent).await;
        fixture
    }

    fn probe(&self) -> LockProbe {
        LockProbe {
            system: self.system.clone(),
            results: Arc::clone(&self.results),
        }
    }

    /// Makes the actor `name` fail with a `LockProbe` as its error.
    fn fail(&self, name: &str) {
        let probe = self.probe();
        let command = exec(move |_| Box::pin(async { Err(probe.into()) }));
        self.harness.tell(name, command);
    }

    /// Like `fail`, but the actor kills itself before the parent's decision arrives, so that the
    /// parent holds the only reference to the failure.
    fn fail_and_kill(&self, name: &str) {
        let probe = self.probe();
        let command = exec(move |ctx| {
            ctx.myself().kill();
            Box::pin(async { Err(probe.into()) })
        });
        self.harness.tell(name, command);
    }

    /// Shuts the system down, asserts that no probe was dropped under a lock, and returns the
    /// number of dropped probes.
    async fn shutdown_and_count(self) -> usize {
        // An unhandled failure of the parent may already have stopped the system.
        drop(self.system.shutdown().await);
        let results = self.results.lock();
        let locked = results.iter().filter(|unlocked| !**unlocked).count();
        assert_eq!(
            locked,
            0,
            "{locked} of {} dropped under a lock",
            results.len()
        );

        results.len()
    }
}

fn parent_of_three() -> TestActorSpec {
    spec("p").child(spec("a")).child(spec("b")).child(spec("c"))
}

#[tokio::test(start_paused = true)]
async fn coalesced_failures_are_dropped_outside_the_lock() {
    let fixture = Fixture::with_parent(parent_of_three()).await;
    fixture.harness.tell("p", Command::Work(secs(3)));
    sleep(ms(1)).await;

    for _ in 0..3 {
        fixture.fail("a");
        sleep(ms(500)).await;
    }

    assert_eq!(
        fixture.results.lock().len(),
        2,
        "only the last failure should be kept for the `signal` hook"
    );
    assert_eq!(fixture.shutdown_and_count().await, 3);
}

#[tokio::test(start_paused = true)]
async fn undelivered_signals_are_dropped_outside_the_lock() {
    for panics in [false, true] {
        let fixture = Fixture::with_parent(parent_of_three()).await;
        let fail_later = exec(move |_| {
            Box::pin(async move {
                sleep(secs(1)).await;
                assert!(!panics, "injected failure");
                Err(Failure::message("injected failure"))
            })
        });
        fixture.harness.tell("p", fail_later);

        sleep(ms(1)).await;
        fixture.fail("a");
        sleep(ms(500)).await;
        assert_eq!(
            fixture.results.lock().len(),
            0,
            "the signal should be pending"
        );

        sleep(secs(1)).await;
        assert_eq!(fixture.results.lock().len(), 1);
        assert_eq!(fixture.harness.instance("p").await, 2);
        assert_eq!(fixture.shutdown_and_count().await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn child_exits_during_parent_stop_are_dropped_outside_the_lock() {
    let fixture = Fixture::with_parent(spec("p").child(spec("a"))).await;
    let fixture_clone = fixture.clone();
    let spawn_child = exec(move |ctx| {
        Box::pin(async move {
            let child = ctx
                .spawn("b", fixture_clone.harness.factory(&spec("b")))
                .await?;

            let probe = fixture_clone.probe();
            let fail = exec(move |_| {
                Box::pin(async {
                    sleep(secs(1)).await;
                    Err(probe.into())
                })
            });
            child.try_tell(fail).expect("tell succeeds");

            panic!("injected failure")
        })
    });

    fixture.harness.tell("p", spawn_child);
    sleep(secs(2)).await;
    assert_eq!(fixture.harness.instance("p").await, 2);
    assert_eq!(fixture.shutdown_and_count().await, 1);
}

#[tokio::test(start_paused = true)]
async fn superseded_escalation_is_dropped_outside_the_lock() {
    let strategy = Strategy::one_for_one().on_failure(|_| OnFailure::Escalate);
    let children = spec("p").child(spec("a")).child(spec("b"));
    let fixture = Fixture::with_parent(children.strategy(strategy)).await;
    fixture.harness.tell("p", Command::Work(secs(1)));
    sleep(ms(1)).await;
    fixture.fail("a");
    sleep(ms(1)).await;
    fixture.harness.actor("a").kill();
    sleep(ms(1)).await;

    fixture.fail("b");
    sleep(secs(2)).await;
    assert_eq!(fixture.harness.instance("p").await, 2);
    assert_eq!(fixture.shutdown_and_count().await, 2);
}

#[tokio::test(start_paused = true)]
async fn failures_obsoleted_by_group_restart_drop_outside_the_lock() {
    for strategy in [one_for_all(), rest_for_one()] {
        let fixture = Fixture::with_parent(parent_of_three().strategy(strategy)).await;
        fixture.fail("a");
        fixture.fail_and_kill("b");
        fixture.fail("c");
        sleep(secs(1)).await;
        assert_eq!(fixture.harness.instance("c").await, 2);
        assert_eq!(fixture.shutdown_and_count().await, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn pending_failures_drop_outside_the_lock_when_parent_stops() {
    let fixture = Fixture::with_parent(parent_of_three().strategy(rest_for_one())).await;
    // The failures stay pending as signals, because the parent is busy until it fails.
    let fail_later = exec(|_| {
        Box::pin(async {
            sleep(secs(1)).await;
            Err(Failure::message("injected failure"))
        })
    });
    fixture.harness.tell("p", fail_later);
    fixture.harness.tell("c", Command::Work(secs(2)));

    sleep(ms(1)).await;
    fixture.fail("b");
    sleep(ms(1)).await;
    fixture.fail("a");
    sleep(ms(1)).await;
    fixture.harness.actor("a").kill();
    sleep(ms(1)).await;
    assert_eq!(
        fixture.results.lock().len(),
        0,
        "failures should be pending"
    );

    sleep(secs(1)).await;

    // The other probe is a child's stop reason, which the child's reference still holds.
    assert_eq!(fixture.shutdown_and_count().await, 1);
}

#[tokio::test(start_paused = true)]
async fn member_leaving_group_restart_is_dropped_outside_the_lock() {
    let fixture = Fixture::with_parent(parent_of_three().strategy(one_for_all())).await;
    // The mailbox's priority closure owns a probe, which is dropped with the last reference to the
    // child.
    let fixture_clone = fixture.clone();
    let probe = fixture.probe();
    let spawn_child = exec(move |ctx| {
        Box::pin(async move {
            let closure = move |_: &Command| {
                let _ = &probe;
                0
            };
            let child = ctx.spawn("d", fixture_clone.harness.factory(&spec("d")));
            let child = child.mailbox(move |m| m.priority(2, closure)).await?;
            child
                .try_tell(Command::Work(secs(1)))
                .expect("tell succeeds");

            ctx.spawn_task(async move {
                sleep(ms(500)).await;
                child.stop();
            })?;

            Ok(())
        })
    });

    fixture.harness.tell("p", spawn_child);
    sleep(ms(100)).await;
    fixture.fail("a");
    sleep(secs(2)).await;
    assert_eq!(fixture.harness.instance("a").await, 2);
    assert_eq!(fixture.results.lock().len(), 2, "both should be dropped");
    assert_eq!(fixture.shutdown_and_count().await, 2);
}

/// A static, because `Actor::supervision` has neither a receiver nor arguments.
static FIXTURE: OnceLock<Fixture> = OnceLock::new();

struct Supervisor;

impl Actor for Supervisor {
    type Msg = ();

    fn supervision() -> Strategy {
        drop(FIXTURE.get().expect("fixture is set").probe());
        Strategy::one_for_one()
    }

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let harness = &FIXTURE.get().expect("fixture is set").harness;
        ctx.spawn("child", harness.factory(&spec("child"))).await?;
        Ok(())
    }

    async fn handle(&mut self, (): (), _ctx: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn strategy_is_built_outside_the_lock() {
    let fixture = FIXTURE.get_or_init(Fixture::new);
    let spawned = fixture.system.spawn("supervises", || Supervisor).await;
    spawned.expect("actor starts");
    assert_eq!(fixture.clone().shutdown_and_count().await, 1);
}
