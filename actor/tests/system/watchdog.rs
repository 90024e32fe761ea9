//! The reports of actors that block their thread, and of handlers that run for too long.

use std::future::pending;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::Wait;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const BLOCKED: Duration = Duration::from_millis(20);

/// The reports of all tests. The subscriber is global, because the timer thread logs some of them.
static REPORTS: LazyLock<Logs> =
    LazyLock::new(|| Logs::capture_globally(Filter::Target("::watchdog")));

async fn wait_for_report(parts: &[&str]) {
    let wait = Wait::up_to(30 * SECOND).every(BLOCKED);
    let is_reported = async || REPORTS.count(parts) > 0;
    wait.until(&format!("a report has {parts:?}"), is_reported)
        .await;
}

struct Worker;

#[actor]
impl Worker {
    #[message]
    async fn wait(&mut self, duration: Duration) {
        sleep(duration).await;
    }

    #[message]
    fn block(&mut self, release: mpsc::Receiver<()>, at_most: Duration) {
        _ = release.recv_timeout(at_most);
        drop(release);
    }

    #[message]
    fn crash(&mut self) {
        panic!("the handler fails");
    }
}

#[tokio::test(start_paused = true)]
async fn handler_is_reported_once_if_it_runs_too_long() {
    let reports = &*REPORTS;
    let system = System::new("test");
    let worker = system.spawn("slow", || Worker).await.unwrap();
    for (seconds, expected) in [(9, 0), (12, 3), (100, 6)] {
        for _ in 0..3 {
            worker.wait(seconds * SECOND).await.unwrap();
        }

        worker.crash().await.unwrap();
        sleep(1_000 * SECOND).await;
        let parts = ["actor=/user/slow ", "still running", "handler=\"Wait\""];
        assert_eq!(reports.count(&parts[..1]), expected);
        assert_eq!(reports.count(&parts), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn start_that_hangs_is_reported() {
    LazyLock::force(&REPORTS);
    let system = System::new("test");
    let hang = pending::<Result<Worker, Failure>>;
    system.spawn_async("hung", hang).start().unwrap();
    wait_for_report(&["actor=/user/hung handler=\"started\"", "still running"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_worker_is_reported_while_it_is_blocked() {
    let system = System::builder("test").blocked_thread_threshold(BLOCKED);
    let reports = &*REPORTS;

    let system = system.slow_handler_threshold(3 * BLOCKED).build();
    let shared = system.spawn("shared", || Worker).await;
    let own = system.spawn_blocking_actor("own", || Worker);
    let own = own.slow_handler_threshold(3 * BLOCKED).await;

    // The system's threshold does not apply to a dedicated thread.
    let quiet = system.spawn_blocking_actor("quiet", || Worker).await;
    let (_release_quiet, released) = mpsc::channel();
    quiet.unwrap().block(released, 60 * SECOND).await.unwrap();

    for (worker, expected) in [(shared.unwrap(), 1), (own.unwrap(), 0)] {
        let (_release, released) = mpsc::channel();
        worker.block(released, 60 * SECOND).await.unwrap();
        let handler = format!("actor={} handler=\"Block\"", worker.path());
        wait_for_report(&[&handler, "still running"]).await;

        let blocked = reports.count(&[&handler, "blocked its thread"]);
        assert_eq!(blocked, expected, "{handler}");
    }

    assert_eq!(reports.count(&["actor=/user/quiet "]), 0);
}

#[tokio::test]
async fn only_thread_is_reported_after_it_was_blocked() {
    LazyLock::force(&REPORTS);
    for name in ["last", "followed", "stopped"] {
        let system = System::builder("test").blocked_thread_threshold(BLOCKED);
        let worker = system.build().spawn(name, || Worker).await.unwrap();
        let (_release, released) = mpsc::channel();
        worker.block(released, BLOCKED).await.unwrap();

        match name {
            "followed" => worker.wait(Duration::ZERO).await.unwrap(),
            "stopped" => worker.stop(),
            _ => {}
        }

        let handler = format!("actor=/user/{name} handler=\"Block\"");
        wait_for_report(&[&handler, "blocked its thread"]).await;
    }
}
