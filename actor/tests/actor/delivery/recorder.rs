//! An actor that does what its messages say, and keeps a record.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use tokio::sync::Semaphore;

/// How a held message ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandlerAction {
    Reply,
    Fail,
    Panic,
    /// With `ctx.stop()`, and an await between that and its answer.
    Finish,
    /// With `ctx.stop()` and a failure.
    FinishAndFail,
}

#[derive(Debug)]
pub(crate) enum Msg {
    /// Recorded.
    Record(u32),
    /// Recorded and answered with its number.
    Get(u32, Reply<u32>),
    /// Waits for the gate first.
    Block(u32, HandlerAction, Reply<u32>),
    /// Fails at once.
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

/// What the puppets of one test share: the gate, and the record of what was handled to its end.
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

    /// Lets one held message go on.
    pub(crate) fn release(&self) {
        self.gate.add_permits(1);
    }

    /// Waits until it may go on.
    pub(crate) async fn wait_for_release(&self) {
        let permit = self.gate.acquire().await;
        permit.expect("the gate is never closed").forget();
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
                        return Err(Failure::message("held and failed"));
                    }
                    HandlerAction::Panic => panic!("held and panicked"),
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

/// Lets everything happen that can without time going on; the clock is paused.
pub(crate) async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}
