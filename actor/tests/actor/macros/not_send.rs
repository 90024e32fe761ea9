//! Actors whose state is not `Send`. A paused clock does not wait for their threads.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;

/// Bounds only a failing test.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct Script {
    total: Rc<Cell<u64>>,
    log: Sender<String>,
}

#[actor(not_send)]
impl Script {
    #[started]
    async fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        tokio::task::yield_now().await;
        self.record(ctx.path().name());
        Ok(())
    }

    #[signal]
    fn on_signal(&mut self, _signal: Signal) {}

    #[stopped]
    fn close(&mut self, _reason: StopReason) {
        self.record("stopped");
    }

    #[supervision]
    fn strategy() -> Strategy {
        Strategy::one_for_all()
    }

    #[message]
    async fn add(&self, n: u64) -> u64 {
        let total = Rc::clone(&self.total);
        tokio::task::yield_now().await;
        total.set(total.get() + n);
        total.get()
    }

    #[message]
    fn crash(&mut self) {
        panic!("the script crashed");
    }

    #[message]
    async fn hang(&mut self, started: Reply<()>) {
        let _held = Rc::clone(&self.total);
        started.send(());
        pending::<()>().await;
    }

    #[message]
    fn quit(&mut self, ctx: &mut Context<Self>) {
        Self::stop_self(ctx);
    }

    fn stop_self(ctx: &mut Context<Self>) {
        ctx.stop();
    }

    fn record(&self, event: &str) {
        let thread = thread::current();
        let line = format!("{event} on {}", thread.name().unwrap_or_default());
        drop(self.log.send(line));
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.record("dropped");
    }
}

fn factory() -> (impl Fn() -> Script + Send + Sync, Receiver<String>) {
    let (log, lines) = channel();
    let factory = move || Script {
        total: Rc::default(),
        log: log.clone(),
    };

    (factory, lines)
}

#[track_caller]
fn assert_events(lines: &Receiver<String>, events: &[&str]) {
    for event in events {
        let line = lines.recv_timeout(TEST_TIMEOUT);
        assert_eq!(line, Ok(format!("{event} on script")));
    }
}

#[tokio::test]
async fn every_instance_lives_on_the_dedicated_thread() {
    let (factory, lines) = factory();
    let system = System::new("not-send");
    let script = system.spawn_blocking_actor("script", factory);
    let script = script.await.unwrap();
    assert_eq!(script.add(2).await.unwrap(), 2);
    assert_eq!(script.add(3).await.unwrap(), 5);

    script.crash().await.unwrap();
    assert_eq!(script.add(1).await.unwrap(), 1);

    script.quit().await.unwrap();
    assert!(matches!(script.terminated().await, StopReason::Finished));
    assert_events(
        &lines,
        &["script", "dropped", "script", "stopped", "dropped"],
    );
}

#[tokio::test]
async fn kill_drops_the_instance_on_its_thread() {
    let (factory, lines) = factory();
    let system = System::new("not-send");
    let script = system.spawn_blocking_actor("script", factory);
    let script = script.await.unwrap();
    script.hang().await.unwrap();

    script.kill();
    assert!(matches!(script.terminated().await, StopReason::Killed));
    assert_events(&lines, &["script", "dropped"]);
}

#[test]
fn dropped_runtime_drops_the_instance_on_its_thread() {
    let (factory, lines) = factory();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let system = System::new("not-send");
    runtime.block_on(async {
        let script = system.spawn_blocking_actor("script", factory);
        script.await.unwrap().hang().await.unwrap();
    });

    drop(runtime);
    assert_events(&lines, &["script", "dropped"]);
}

#[tokio::test]
async fn each_worker_of_a_blocking_pool_has_its_own_state() {
    let (factory, _lines) = factory();
    let system = System::new("not-send");
    let pool = system.blocking_pool("scripts", 2, factory);
    let pool = pool.routing(Routing::round_robin()).await.unwrap();

    for expected in [1, 1, 2, 2] {
        assert_eq!(pool.add(1).await.unwrap(), expected);
    }

    system.shutdown().await.unwrap();
}

struct Shared<T>(Rc<T>);

#[actor(not_send)]
impl<T> Shared<T>
where
    T: ToString + 'static,
{
    #[message]
    fn show(&self, _ctx: &mut Context<Self>) -> String {
        self.0.to_string()
    }
}

struct Parent;

#[actor]
impl Parent {
    #[message]
    async fn show_children(&mut self, name: String, ctx: &mut Context<Self>) -> [String; 2] {
        let factory = || Shared(Rc::new(Rc::new(7)));
        let child = ctx.spawn_blocking_actor(name.as_str(), factory).await;
        let pool = ctx.blocking_pool("pool", 1, factory).await;

        [
            child
                .expect("the child starts")
                .show()
                .await
                .expect("the child replies"),
            pool.expect("the pool starts")
                .show()
                .await
                .expect("the pool replies"),
        ]
    }
}

#[tokio::test]
async fn generic_state_can_be_a_child() {
    let system = System::new("not-send");
    let parent = system.spawn("parent", || Parent).await.unwrap();
    let shown = parent.show_children("child".to_owned()).await.unwrap();
    assert_eq!(shown, ["7", "7"]);
    system.shutdown().await.unwrap();
}
