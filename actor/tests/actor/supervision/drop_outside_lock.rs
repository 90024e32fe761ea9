//! What a family lets go of is dropped outside its lock: errors of failures, cells of children.

use std::fmt;
use std::sync::{Arc, OnceLock, mpsc};

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use parking_lot::Mutex;

use crate::support::*;

/// Looks, when it is dropped, whether another thread can look at every family of the system.
struct LockProbe {
    system: System,
    results: ProbeResults,
}

type ProbeResults = Arc<Mutex<Vec<bool>>>;

impl Drop for LockProbe {
    fn drop(&mut self) {
        let (system, (sender, receiver)) = (self.system.clone(), mpsc::channel());
        std::thread::spawn(move || {
            let _ = sender.send(system.inspect().actors.len());
        });
        // Only where it fails is this waited for.
        let unlocked = receiver.recv_timeout(secs(5)).is_ok();
        self.results.lock().push(unlocked);
    }
}

impl fmt::Debug for LockProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a witness")
    }
}

impl fmt::Display for LockProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a witness")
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

    /// Makes a player fail with a witness.
    fn fail(&self, name: &str) {
        let probe = self.probe();
        let command = exec(move |_| Box::pin(async { Err(probe.into()) }));
        self.harness.tell(name, command);
    }

    /// Makes a player fail with a witness and end before it hears from its parent, so that nobody
    /// but the parent has the failure.
    fn fail_and_kill(&self, name: &str) {
        let probe = self.probe();
        let command = exec(move |ctx| {
            ctx.myself().kill();
            Box::pin(async { Err(probe.into()) })
        });
        self.harness.tell(name, command);
    }

    /// Shuts down, and says of how many witnesses it was seen that no family was locked.
    async fn shutdown_and_count(self) -> usize {
        // Failures of the parent that nobody above handles may have stopped it all.
        drop(self.system.shutdown().await);
        let results = self.results.lock();
        let locked = results.iter().filter(|unlocked| !**unlocked).count();
        assert_eq!(locked, 0, "dropped under a lock, of {}", results.len());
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
        "the hook is told of the last"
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
                assert!(!panics, "told to");
                Err(Failure::message("told to"))
            })
        });
        fixture.harness.tell("p", fail_later);
        sleep(ms(1)).await;
        fixture.fail("a");
        sleep(ms(500)).await;
        assert_eq!(fixture.results.lock().len(), 0, "it waits to be told");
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
            child.try_tell(fail).expect("it has room");
            panic!("told to")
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
    fixture.harness.tell("c", Command::Work(secs(2)));
    sleep(ms(1)).await;
    fixture.fail("b");
    sleep(ms(1)).await;
    fixture.fail("a");
    sleep(ms(1)).await;
    fixture.harness.actor("a").kill();
    sleep(ms(1)).await;
    assert_eq!(fixture.results.lock().len(), 0, "it waits for its turn");
    fixture.harness.tell("p", Command::Fail);
    sleep(ms(1)).await;
    // The other one is why its child ended, which the child's reference knows still.
    assert_eq!(fixture.shutdown_and_count().await, 1);
}

#[tokio::test(start_paused = true)]
async fn member_leaving_group_restart_is_dropped_outside_the_lock() {
    let fixture = Fixture::with_parent(parent_of_three().strategy(one_for_all())).await;
    // A mailbox with a closure that owns a witness, which goes with the last reference.
    let (fixture_clone, probe) = (fixture.clone(), fixture.probe());
    let spawn_child = exec(move |ctx| {
        Box::pin(async move {
            let closure = move |_: &Command| {
                let _ = &probe;
                0
            };
            let child = ctx.spawn("d", fixture_clone.harness.factory(&spec("d")));
            let child = child.mailbox(move |m| m.priority(2, closure)).await?;
            child.try_tell(Command::Work(secs(1))).expect("it has room");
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
    assert_eq!(fixture.results.lock().len(), 2, "nobody holds it any more");
    assert_eq!(fixture.shutdown_and_count().await, 2);
}

/// What a strategy has to look at: it is made without an instance, and without arguments.
static FIXTURE: OnceLock<Fixture> = OnceLock::new();

struct Supervisor;

impl Actor for Supervisor {
    type Msg = ();

    fn supervision() -> Strategy {
        drop(FIXTURE.get().expect("it is set").probe());
        Strategy::one_for_one()
    }

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let harness = &FIXTURE.get().expect("it is set").harness;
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
    spawned.expect("it starts");
    assert_eq!(fixture.clone().shutdown_and_count().await, 1);
}
