//! Shutdown hooks and their phases.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use greenroom::ShutdownPhase;
use greenroom::prelude::*;
use greenroom::supervision::Strategy;

type EventLog = Arc<Mutex<Vec<&'static str>>>;

fn record(log: &EventLog, event: &'static str) {
    log.lock().expect("lock is not poisoned").push(event);
}

/// Logs an event when it stops.
struct Worker(EventLog);

impl Actor for Worker {
    type Msg = u8;

    async fn handle(&mut self, _message: u8, _ctx: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    async fn stopped(&mut self, _reason: StopReason, _ctx: &mut Context<Self>) -> ActorResult {
        record(&self.0, "actors stop");
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_phases_run_in_order_around_actor_stop() {
    let system = System::new("hooks");
    let log = EventLog::default();
    let log_clone = log.clone();
    let spawn = system.spawn("worker", move || Worker(log_clone.clone()));
    spawn.await.expect("name is unused");

    for (phase, event) in [
        (ShutdownPhase::Close, "close"),
        (ShutdownPhase::Drain, "drain"),
        (ShutdownPhase::Announce, "announce"),
    ] {
        let log = log.clone();
        let hook = async move || {
            tokio::time::sleep(Duration::from_millis(5)).await;
            record(&log, event);
        };
        system.on_shutdown(phase, event, Duration::from_secs(1), hook);
    }

    let (first, second) = tokio::join!(system.shutdown(), system.shutdown());
    assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");

    let log = log.lock().expect("lock is not poisoned");
    assert_eq!(*log, ["announce", "drain", "actors stop", "close"]);
}

#[tokio::test(start_paused = true)]
async fn hanging_or_panicking_hook_is_reported_and_shutdown_continues() {
    let system = System::new("hooks");
    let log = EventLog::default();
    let log_clone = log.clone();
    let spawn = system.spawn("worker", move || Worker(log_clone.clone()));
    spawn.await.expect("name is unused");

    let timeout = Duration::from_millis(50);
    system.on_shutdown(
        ShutdownPhase::Drain,
        "hangs",
        timeout,
        std::future::pending::<()>,
    );

    system.on_shutdown(ShutdownPhase::Announce, "panics", timeout, async || {
        panic!("on purpose")
    });

    let error = system.shutdown().await.expect_err("two hooks fail");
    assert_eq!(error.failed_hooks, ["panics", "hangs"]);
    assert!(
        error.failure.is_none() && error.abandoned.is_empty(),
        "{error}"
    );
    assert_eq!(*log.lock().expect("lock is not poisoned"), ["actors stop"]);
}

/// On drop, records whether another thread can register a hook.
struct LockProbe(System, Arc<Mutex<Vec<bool>>>);

impl Drop for LockProbe {
    fn drop(&mut self) {
        let system = self.0.clone();
        let (sender, added) = mpsc::channel();
        std::thread::spawn(move || {
            system.on_shutdown(
                ShutdownPhase::Close,
                "late",
                Duration::from_secs(1),
                async || {},
            );
            let _ = sender.send(());
        });

        // The timeout elapses only if the lock is held, which fails the test.
        let unlocked = added.recv_timeout(Duration::from_secs(5)).is_ok();
        self.1.lock().expect("lock is not poisoned").push(unlocked);
    }
}

#[test]
fn hooks_of_a_dropped_runtime_are_dropped_outside_the_lock() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
    };
    let first = runtime().expect("runtime builds");
    let second = runtime().expect("runtime builds");

    let system = System::new("hooks");
    let results = Arc::default();
    let probe = LockProbe(system.clone(), Arc::clone(&results));
    system.on_shutdown(
        ShutdownPhase::Close,
        "probe",
        Duration::from_secs(1),
        async move || {
            drop(probe);
        },
    );

    first.block_on(async {
        let spawn = system.spawn("worker", || Worker(EventLog::default()));
        spawn.await.expect("name is unused");
    });
    drop(first);
    drop(second.block_on(system.shutdown()));
    assert_eq!(*results.lock().expect("lock is not poisoned"), [true]);
}

/// Blocks its thread until the sender is dropped, or fails, depending on the message.
struct Faulty;

enum FaultyMsg {
    Block(tokio::sync::oneshot::Sender<()>, mpsc::Receiver<()>),
    Fail,
}

impl Actor for Faulty {
    type Msg = FaultyMsg;

    async fn handle(&mut self, message: FaultyMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            FaultyMsg::Block(entered, release_rx) => {
                entered.send(()).expect("the test holds the receiver");
                assert!(
                    release_rx.recv().is_err(),
                    "the sender should only be dropped"
                );

                Ok(())
            }
            FaultyMsg::Fail => Err(Failure::message("injected failure")),
        }
    }
}

#[tokio::test]
async fn shutdown_error_reports_all_problems_together() {
    let grace = Duration::from_millis(20);
    let system = System::builder("troubled")
        .supervision(Strategy::one_for_one().intensity(0, Duration::from_secs(1)));
    let system = system.kill_grace(grace).build();

    // The other actors must not miss their stop grace period on a slow machine.
    let stuck = system.spawn_blocking_actor("stuck", || Faulty);
    let stuck = stuck.stop_grace(grace).await.expect("actor starts");
    let failing = system
        .spawn("fails", || Faulty)
        .await
        .expect("actor starts");

    let hook = async || panic!("on purpose");
    system.on_shutdown(
        ShutdownPhase::Close,
        "panics",
        Duration::from_secs(20),
        hook,
    );

    let (entered_tx, entered) = tokio::sync::oneshot::channel();
    let (release, release_rx) = mpsc::channel();
    let block = FaultyMsg::Block(entered_tx, release_rx);
    stuck.tell(block).await.expect("tell succeeds");
    entered.await.expect("handler starts");
    failing.tell(FaultyMsg::Fail).await.expect("tell succeeds");
    system.terminated().await;

    let error = system
        .shutdown()
        .await
        .expect_err("shutdown reports errors");
    assert_eq!(
        error.to_string(),
        "the system stopped after a fatal error: injected failure; \
         actors abandoned because their handlers did not yield: \
         /user/stuck; shutdown hooks timed out, panicked or were skipped: panics"
    );

    let paths: Vec<_> = error.abandoned.iter().map(|path| path.as_str()).collect();
    assert_eq!(paths, ["/user/stuck"]);
    assert_eq!(error.failed_hooks, ["panics"]);
    assert!(error.failure.is_some());

    drop(release);
}
