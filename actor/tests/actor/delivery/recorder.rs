//! An actor that is controlled by its messages and records which ones it handled.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use tokio::sync::Semaphore;

/// The action that a `Msg::Block` handler takes once it is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandlerAction {
    Reply,
    Fail,
    Panic,
    /// Calls `ctx.stop()`, yields, and then replies.
    Finish,
    /// Calls `ctx.stop()`, yields, and then fails.
    FinishAndFail,
}

#[derive(Debug)]
pub(crate) enum Msg {
    /// Records the number.
    Record(u32),
    /// Records the number and replies with it.
    Get(u32, Reply<u32>),
    /// Waits for `Harness::release`, then takes the action.
    Block(u32, HandlerAction, Reply<u32>),
    /// Fails immediately.
    Fail,
}

impl Msg {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Record(number) | Self::Get(number, _) | Self::Block(number, ..) => *number,
            Self::Fail => 0,
        }
    }
}

/// State shared by the recorders of one test: the semaphore that blocked handlers wait on, and the
/// numbers of the messages that were handled successfully.
#[derive(Clone)]
pub(crate) struct Harness {
    gate: Arc<Semaphore>,
    handled: Arc<Mutex<Vec<u32>>>,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self {
            gate: Arc::new(Semaphore::new(0)),
            handled: Arc::default(),
        }
    }

    /// Unblocks one `Msg::Block` handler.
    pub(crate) fn release(&self) {
        self.gate.add_permits(1);
    }

    /// Waits for a call to `release`.
    pub(crate) async fn wait_for_release(&self) {
        let permit = self.gate.acquire().await;
        permit.expect("the semaphore is never closed").forget();
    }

    pub(crate) fn record(&self, number: u32) {
        self.handled.lock().unwrap().push(number);
    }

    pub(crate) fn handled(&self) -> Vec<u32> {
        self.handled.lock().unwrap().clone()
    }

    pub(crate) fn factory(&self) -> impl FnMut() -> Recorder + Send + 'static {
        let harness = self.clone();
        move || Recorder {
            harness: harness.clone(),
        }
    }
}

pub(crate) struct Recorder {
    harness: Harness,
}

impl Actor for Recorder {
    type Msg = Msg;

    async fn handle(&mut self, msg: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            Msg::Record(number) => self.harness.record(number),
            Msg::Get(number, reply) => {
                self.harness.record(number);
                reply.send(number);
            }
            Msg::Block(number, action, reply) => {
                self.harness.wait_for_release().await;
                if matches!(action, HandlerAction::Finish | HandlerAction::FinishAndFail) {
                    ctx.stop();
                    tokio::task::yield_now().await;
                }

                match action {
                    HandlerAction::Reply | HandlerAction::Finish => {
                        self.harness.record(number);
                        reply.send(number);
                    }
                    HandlerAction::Fail | HandlerAction::FinishAndFail => {
                        return Err(Failure::message("failed after release"));
                    }
                    HandlerAction::Panic => panic!("panicked after release"),
                }
            }
            Msg::Fail => return Err(Failure::message("failed")),
        }

        Ok(())
    }

    fn describe(message: &Msg) -> &'static str {
        match message {
            Msg::Record(_) => "Record",
            Msg::Get(..) => "Get",
            Msg::Block(..) => "Block",
            Msg::Fail => "Fail",
        }
    }
}

/// Runs all tasks until they are idle, by sleeping for 1 ms on the paused clock.
pub(crate) async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}
