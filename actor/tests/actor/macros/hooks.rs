//! Hook attributes and the optional parameters of hook methods.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

type Log = UnboundedSender<String>;

struct Parent {
    log: Log,
}

#[actor]
impl Parent {
    #[started]
    async fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.record(format!("started {}", ctx.path()));
        let log = self.log.clone();
        let child = ctx
            .spawn("child", move || Child { log: log.clone() })
            .await?;
        ctx.watch(&child);
        child.stop();

        Ok(())
    }

    // A method may be named after its hook, and may take its parameters in any order.
    #[signal]
    async fn signal(&mut self, _ctx: &mut Context<Self>, signal: Signal) {
        if let Signal::Terminated(terminated) = signal {
            self.record(format!("{} {}", terminated.path, terminated.reason));
        }
    }

    #[stopped]
    fn close(&mut self, reason: StopReason) {
        self.record(format!("stopped: {reason}"));
    }

    #[supervision]
    fn strategy() -> Strategy {
        Strategy::default()
    }

    fn record(&self, text: String) {
        self.log.send(text).expect("log is open");
    }
}

struct Child {
    log: Log,
}

#[actor]
impl Child {
    #[started]
    fn open(&mut self) {
        self.log
            .send("child started".to_owned())
            .expect("log is open");
    }

    #[stopping]
    fn flush(&mut self, _reason: StopReason, _ctx: &mut Context<Self>) {}

    #[stopped]
    async fn close(&mut self) {
        self.log
            .send("child stopped".to_owned())
            .expect("log is open");
    }
}

async fn next_line(lines: &mut UnboundedReceiver<String>) -> String {
    let line = tokio::time::timeout(Duration::from_secs(1), lines.recv()).await;
    line.expect("a hook logs within 1 s")
        .expect("the log channel is open")
}

#[tokio::test(start_paused = true)]
async fn hooks_run_according_to_their_attributes() {
    let (log, mut lines) = unbounded_channel();
    let system = System::new("hooks");
    let parent = system
        .spawn("parent", move || Parent { log: log.clone() })
        .await
        .unwrap();
    assert_eq!(next_line(&mut lines).await, "started /user/parent");
    assert_eq!(next_line(&mut lines).await, "child started");
    assert_eq!(next_line(&mut lines).await, "child stopped");
    assert_eq!(next_line(&mut lines).await, "/user/parent/child stopped");

    parent.stop();
    assert_eq!(next_line(&mut lines).await, "stopped: stopped");
}

struct FailsToStart;

#[actor]
impl FailsToStart {
    #[started]
    fn open(&mut self) -> ActorResult {
        Err(Failure::message("init failed"))
    }
}

#[tokio::test]
async fn started_hook_failure_is_returned_to_spawner() {
    let refused = System::new("hooks")
        .spawn("refusing", || FailsToStart)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("init failed"), "{refused}");
}

struct CustomStrategy;

#[actor]
impl CustomStrategy {
    #[supervision]
    fn supervision() -> Strategy {
        Strategy::one_for_all()
    }
}

#[test]
fn supervision_attribute_overrides_default_strategy() {
    let custom = <CustomStrategy as Actor>::supervision();
    let default = Strategy::default();
    assert_ne!(format!("{custom:?}"), format!("{default:?}"));
}
