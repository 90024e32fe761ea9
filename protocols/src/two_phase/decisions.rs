//! [`DecisionLog`]: what coordinators have decided, in a log that several nodes keep.

use std::collections::BTreeMap;

use greenroom_protocols_core::two_phase::{CoordinatorLog, CoordinatorRecord};
use serde::{Deserialize, Serialize};

use super::decision_log::qualified_name;
use super::discovery::PartyName;
use crate::replicated_log::StateMachine;

/// What coordinators have decided, for a [`Log`](crate::log::Log) of their own: whoever goes on for
/// one that is gone finds it there. It remembers each name that there ever was, so one is to be
/// that of a node, and not of a process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DecisionLog(BTreeMap<PartyName, CoordinatorState>);

/// What a coordinator has written down, and in which life it is.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CoordinatorState {
    /// As if it was a journal of its own.
    pub(super) journal_id: u64,
    pub(super) epoch: u64,
    pub(super) log: CoordinatorLog<PartyName>,
}

/// What a coordinator has to say.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum DecisionLogCommand {
    /// This one begins a new life, and if it is the first one, with a journal of this number. The
    /// answer is what it has written down.
    BeginEpoch(PartyName, u64),
    /// This one writes something down, in this life. The answer is nothing after a later one has
    /// begun: then it is not written.
    Append(PartyName, u64, CoordinatorRecord<PartyName>),
}

impl DecisionLog {
    /// All coordinators that have ever begun, and as whom others know them.
    pub(super) fn coordinators(&self) -> impl Iterator<Item = (PartyName, PartyName)> {
        let entries = self.0.iter();
        entries.map(|(name, state)| {
            (
                PartyName::clone(name),
                qualified_name(name, state.journal_id),
            )
        })
    }
}

impl StateMachine for DecisionLog {
    type Command = DecisionLogCommand;
    type Response = Option<CoordinatorState>;

    fn apply(&mut self, command: DecisionLogCommand) -> Option<CoordinatorState> {
        match command {
            DecisionLogCommand::BeginEpoch(name, journal_id) => {
                let state = self.0.entry(name).or_insert_with(|| CoordinatorState {
                    journal_id,
                    ..CoordinatorState::default()
                });
                state.epoch += 1;
                Some(state.clone())
            }
            DecisionLogCommand::Append(name, epoch, record) => {
                let standing = self.0.get_mut(&name).filter(|it| it.epoch == epoch)?;
                standing.log.apply(&record);
                Some(CoordinatorState::default())
            }
        }
    }
}
