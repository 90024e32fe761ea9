//! [`Recorder`]: an entity whose state is the log of what it has handled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::{ActorResult, Failure};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::entity::context::EntityContext;
use crate::entity::definition::{CommandTarget, DurableEntity, Output};
use crate::schedule::Schedule;
use crate::wall_time::WallTime;

/// The error of a message or a timer that never succeeds.
pub(super) const POISON: &str = "it is poison";

/// A command of a [`Recorder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Action {
    /// Keeps the entity busy for this long.
    Block(Duration),
    /// Replies with the log. The following commands are logged, and reply with their number.
    Read,
    Note(u64),
    Send(Vec<Letter>),
    Receive {
        from: u32,
        letter: Letter,
    },
    SetTimer(Alarm),
    CancelTimer(String),
    Ring(Alarm),
}

/// A message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Letter {
    pub(super) id: u64,
    pub(super) to: u32,
    /// How often its handler fails before it succeeds.
    pub(super) failures: u64,
    pub(super) is_poison: bool,
}

/// A timer. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Alarm {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) due: u64,
    pub(super) period: Option<u64>,
    /// The time from which a tick cancels the next one.
    pub(super) until: u64,
    pub(super) is_poison: bool,
}

/// An event of a [`Recorder`]. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) action: Action,
    pub(super) now: u64,
    pub(super) tick: Option<LoggedTick>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LoggedTick {
    pub(super) due: u64,
    pub(super) missed: u64,
}

#[derive(Clone, Default)]
pub(super) struct Recorder {
    /// By the ID of the letter. All entities share it, so that it outlasts their activations.
    attempts: Arc<Mutex<BTreeMap<u64, u64>>>,
}

impl Recorder {
    fn attempt(&self, letter: Letter) -> ActorResult {
        let mut attempts = self.attempts.lock();
        let count = attempts.entry(letter.id).or_default();
        *count += 1;

        if letter.is_poison {
            Err(Failure::message(POISON))
        } else if *count <= letter.failures {
            Err(Failure::message("it fails for now"))
        } else {
            Ok(())
        }
    }

    fn perform(&self, action: &Action, context: &mut EntityContext<Self>) -> ActorResult {
        match action {
            Action::Block(_) | Action::Read | Action::Note(_) => {}
            Action::Send(letters) => {
                let from = *context.key();
                for &letter in letters {
                    let outgoing = context.send::<Self>(&letter.to);
                    outgoing.call_command::<()>(Action::Receive { from, letter });
                }
            }
            Action::Receive { letter, .. } => self.attempt(*letter)?,
            Action::SetTimer(alarm) => {
                let mut schedule = Schedule::at(WallTime::from_millis(alarm.due).into());
                if let Some(period) = alarm.period {
                    schedule = schedule.every(Duration::from_millis(period));
                }

                let outgoing = context.set_timer(&alarm.name, schedule);
                outgoing.call_command::<()>(Action::Ring(alarm.clone()));
            }
            Action::CancelTimer(name) => {
                context.cancel_timer(name);
            }
            Action::Ring(alarm) if alarm.is_poison => return Err(Failure::message(POISON)),
            Action::Ring(alarm) => {
                if WallTime::from(context.now()).as_millis() >= alarm.until {
                    context.cancel_timer(&alarm.name);
                }
            }
        }
        Ok(())
    }
}

impl DurableEntity for Recorder {
    const NAME: &'static str = "recorders";

    type Key = u32;
    type State = Vec<Entry>;
    type Event = Entry;
    type ProjectedState = !;
    type Command = Action;

    fn apply(log: &mut Vec<Entry>, entry: &Entry) {
        log.push(entry.clone());
    }

    fn describe(_: &Action) -> &'static str {
        "action"
    }

    async fn dispatch(
        &mut self,
        action: Action,
        context: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        if let Action::Block(duration) = action {
            sleep(duration).await;
            return Output::new(Self::REPLY_VERSION, &(), None);
        }
        if action == Action::Read {
            return Output::new(Self::REPLY_VERSION, context.state(), None);
        }

        // This exceeds the time slice of a delivery, so that the rest of its batch is returned.
        if matches!(&action, Action::Receive { letter, .. } if letter.id.is_multiple_of(41)) {
            sleep(Duration::from_millis(120)).await;
        }
        self.perform(&action, context)?;

        let now = WallTime::from(context.now()).as_millis();
        let tick = context.tick().map(|tick| LoggedTick {
            due: WallTime::from(tick.due).as_millis(),
            missed: tick.missed,
        });
        let number = context.persist(Entry { action, now, tick }).len() as u64;
        Output::new(Self::REPLY_VERSION, &number, None)
    }
}
