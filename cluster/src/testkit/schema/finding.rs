//! [`Finding`]: an incompatible change, with the data that it breaks and its remedy.

use std::fmt;

use super::description::Role;

pub(super) struct Finding {
    /// The component, and the record in it.
    pub(super) subject: String,
    pub(super) change: String,
    pub(super) direction: Direction,
    pub(super) advice: Advice,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    /// This release cannot use the data of the recorded one.
    Upgrade,
    /// The recorded release cannot use the data of this one.
    Rollback,
}

pub(super) struct Advice {
    pub(super) data: &'static str,
    pub(super) remedy: String,
}

impl Advice {
    pub(super) fn new(data: &'static str, remedy: &str) -> Self {
        Self {
            data,
            remedy: remedy.to_owned(),
        }
    }

    /// Returns how the state of an entity is changed if it can be rebuilt from its events.
    pub(super) fn rebuild() -> Self {
        Self::new(
            "the snapshots of entities",
            "raise `STATE_VERSION`, which rebuilds each state from its events",
        )
    }

    /// Returns how a record of `role` is migrated.
    pub(super) fn migration(role: Role) -> Self {
        let (data, remedy) = match role {
            Role::State => (
                "stored states",
                "raise `STATE_VERSION` and convert them in `migrate_state`",
            ),
            Role::Events => (
                "stored events, and so their entities and projections",
                "raise `EVENT_VERSION` and convert them in `migrate_event`",
            ),
            Role::Commands => (
                "calls, request IDs, and pending messages, timers and tasks",
                "raise `COMMAND_VERSION` and convert them in `migrate_command`",
            ),
            Role::Reply => (
                "replies and results, which are stored for request IDs, saga steps and outcomes",
                "raise `REPLY_VERSION` and convert them in `migrate_reply`",
            ),
            Role::SagaInput => (
                "the inputs of sagas",
                "raise the definition's `version` and convert them in its hook",
            ),
            Role::SagaSignal => (
                "the signals of unfinished sagas",
                "raise the definition's `version` and convert them in `migrate_results`",
            ),
            Role::SagaResult => (
                "the stored results of steps and sagas",
                "raise the definition's `version` and convert them in `migrate_results`",
            ),
            Role::Log => (
                "the entries and responses of the log",
                "raise `VERSION` and convert them in `migrate` and `migrate_response`",
            ),
            Role::Message | Role::Other => (
                "messages between nodes of the two releases",
                "give the messages a new name, with `upgrade_from` and `downgrade_to` for the \
                 old type",
            ),
        };

        Self::new(data, remedy)
    }

    /// Returns what to do about a `component` that the release no longer has.
    pub(super) fn missing(component: &str) -> Self {
        let (data, remedy) = match component.split(' ').next().unwrap_or_default() {
            "entity" => (
                "all its states, events, messages, timers and tasks",
                "keep the stored name in `#[entity(name = ..)]` and rename only the Rust type, or \
                 call `cluster.retire(Retired::Entities(..))`",
            ),
            "choreography" => (
                "all unfinished sagas of this name",
                "keep its name, or accept the change once they have finished",
            ),
            "sagas" => (
                "all unfinished sagas of this name",
                "keep the stored name, or call `cluster.retire(Retired::Sagas(..))`",
            ),
            "projection" => (
                "its position: under another name, it handles all events again",
                "keep its name, or accept the change if the projection is no longer needed",
            ),
            "log" => (
                "all its state",
                "keep its name, or accept the change if the log is no longer needed",
            ),
            _ => (
                "messages from nodes of the recorded release",
                "keep the name, or the old type with `upgrade_from`; accept the change once no \
                 node uses it",
            ),
        };

        Self::new(data, remedy)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = match self.direction {
            Direction::Upgrade => "after the upgrade",
            Direction::Rollback => "on old nodes and after a rollback",
        };

        writeln!(f, "{}: {}", self.subject, self.change)?;
        writeln!(f, "  breaks {when}: {}", self.advice.data)?;
        writeln!(f, "  remedy: {}", self.advice.remedy)
    }
}
