//! [`Entry`]: the input and the outcome of a choreographed saga, under its ID.

use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use greenroom::Failure;
use greenroom_protocols_core::saga::{IdempotencyKey, SagaOutcome};
use serde::{Deserialize, Serialize};

use super::participant::{Participant, ParticipantCommand, Saga};
use super::runs::{Runs, RunsCommand};
use crate::entity::context::EntityContext;
use crate::entity::definition::{CommandTarget, DurableEntity, NoEvents, Output};
use crate::saga::idempotency_keys::after_use;
use crate::schedule::Schedule;
use crate::store::records::KeySeed;
use crate::wall_time::WallTime;

/// A caller that waits for the outcome must be able to read it.
const MIN_RETENTION: Duration = Duration::from_secs(60);

/// Keeps the time of the timer valid, also for a retention of `Duration::MAX`.
const MAX_RETENTION: Duration = Duration::from_secs(1_000 * 365 * 24 * 60 * 60);

/// The name of the timer that ends the retention, and then that of the trace.
const EXPIRY: &str = "expiry";

/// It needs no definition, so that all choreographies can share the type.
pub(super) struct Entry;

#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) choreography: String,
    pub(super) id: String,
    pub(super) input: Bytes,
    pub(super) fingerprint: u32,
    /// The entity type of each step.
    pub(super) participants: Vec<String>,
    pub(super) retention: Duration,
    /// See [`IdempotencyKey::cause`]. `None` in format 2.
    #[serde(default)]
    pub(super) cause: Option<[u64; 2]>,
    /// In milliseconds since the Unix epoch. 0 in format 2.
    #[serde(default)]
    pub(super) started_at: WallTime,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) enum EntryState {
    #[default]
    Absent,
    Running(Start),
    Finished {
        input: Bytes,
        outcome: SagaOutcome,
        /// The number of the saga, if its keys follow from its ID, so that it leaves a trace.
        #[serde(default)]
        run: Option<u64>,
    },
    /// The retention has ended. The number of the saga gives the next one other keys.
    Trace {
        run: u64,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum EntryCommand {
    /// Replies with the earlier input, if the saga exists.
    Start(Start),
    Numbered(IdempotencyKey),
    Finished {
        run: u64,
        outcome: SagaOutcome,
    },
    Expire,
}

impl Entry {
    pub(super) fn key(choreography: &str, id: &str) -> String {
        format!("{choreography}/{id}")
    }

    fn start(mut start: Start, ctx: &mut EntityContext<Self>) -> Option<Bytes> {
        if let EntryState::Running(Start { input, .. }) | EntryState::Finished { input, .. } =
            ctx.state()
        {
            return Some(input.clone());
        }

        if let EntryState::Trace { run } = *ctx.state() {
            start.cause = start.cause.map(|hash| after_use(hash, run));
            ctx.cancel_timer(EXPIRY);
        }

        let entry = ctx.key().clone();
        ctx.send::<Runs>(&Runs::key(&start.choreography, &start.id))
            .call_command::<()>(RunsCommand::Open { entry });

        *ctx.state_mut() = EntryState::Running(start);
        None
    }

    fn begin_steps(key: &IdempotencyKey, ctx: &EntityContext<Self>) {
        let EntryState::Running(start) = ctx.state() else {
            return;
        };

        // With the number, a later saga with this ID cannot meet a participant that is behind.
        let participant = format!("{}#{}", start.id, key.run);
        for entity_type in &start.participants {
            let saga = Saga {
                id: start.id.clone(),
                input: start.input.clone(),
                fingerprint: start.fingerprint,
                key: IdempotencyKey {
                    cause: start.cause,
                    ..key.clone()
                },
                earliest: start.started_at,
            };
            ctx.send_to_type::<Participant>(entity_type, &participant)
                .call_command::<()>(ParticipantCommand::Begin(saga));
        }
    }

    fn finish(
        run: u64,
        outcome: SagaOutcome,
        ctx: &mut EntityContext<Self>,
    ) -> Result<(), Failure> {
        let EntryState::Running(start) = take(ctx.state_mut()) else {
            return Err(Failure::message("the saga is not running"));
        };

        ctx.send::<Runs>(&Runs::key(&start.choreography, &start.id))
            .call_command::<()>(RunsCommand::Close { run });

        let retention = start.retention.clamp(MIN_RETENTION, MAX_RETENTION);
        ctx.set_timer(EXPIRY, Schedule::after(retention))
            .call_command::<()>(EntryCommand::Expire);

        *ctx.state_mut() = EntryState::Finished {
            input: start.input,
            outcome,
            run: start.cause.is_some().then_some(run),
        };
        Ok(())
    }

    fn expire(ctx: &mut EntityContext<Self>) {
        let EntryState::Finished { run: Some(run), .. } = *ctx.state() else {
            ctx.delete();
            return;
        };

        *ctx.state_mut() = EntryState::Trace { run };
        ctx.set_timer(EXPIRY, Schedule::after(KeySeed::TRACE_LIFETIME))
            .call_command::<()>(EntryCommand::Expire);
    }
}

impl DurableEntity for Entry {
    const NAME: &'static str = "greenroom.choreographies";

    /// Nothing is outstanding when an entry expires, and the number of the run tells the sagas of
    /// one ID apart.
    const KEEPS_MARKS: bool = false;

    type Key = String;
    type State = EntryState;
    type Event = NoEvents;
    type ProjectedState = !;
    type Command = EntryCommand;

    fn apply(_: &mut EntryState, _: &NoEvents) {}

    fn describe(command: &EntryCommand) -> &'static str {
        match command {
            EntryCommand::Start(_) => "Start",
            EntryCommand::Numbered(_) => "Numbered",
            EntryCommand::Finished { .. } => "Finished",
            EntryCommand::Expire => "Expire",
        }
    }

    async fn dispatch(
        &mut self,
        command: EntryCommand,
        ctx: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        match command {
            EntryCommand::Start(start) => {
                return Output::new(Self::REPLY_VERSION, &Self::start(start, ctx), None);
            }
            EntryCommand::Numbered(key) => Self::begin_steps(&key, ctx),
            EntryCommand::Finished { run, outcome } => Self::finish(run, outcome, ctx)?,
            EntryCommand::Expire => Self::expire(ctx),
        }

        Output::new(Self::REPLY_VERSION, &(), None)
    }
}
