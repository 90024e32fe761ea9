//! [`Registered`]: the types of a component that a simulated node has started.
//!
//! This is the only code of the schema test that is compiled for each component.

use std::any::{TypeId, type_name};
use std::fmt::Display;
use std::str::FromStr;

use greenroom::codec::reflection::StoredType;
use greenroom::codec::{self, CodecError, Stored};
use greenroom_durable::release::Retired;
use greenroom_durable::saga::reflection::StoredDefinition;
use greenroom_durable::{DurableConfig, DurableEntity, NoEvents, ReplyTypes, TaskKind};
use greenroom_protocols::replicated_log::StateMachine;

/// Applies the records of events to the default state, and returns its canonical encoding.
pub(crate) type Replay = fn(&[&[u8]]) -> Result<Vec<u8>, CodecError>;

/// Takes the records of a command and of its reply.
type MigrateReply = fn(&[u8], Stored<'_>) -> Result<Option<Vec<u8>>, CodecError>;

pub(crate) enum Registered {
    Entity(Box<EntityTypes>),
    Sharded(KeyType),
    /// The current definition is the first.
    Sagas(Vec<StoredDefinition>),
    Choreography(Vec<StoredDefinition>),
    Log(Vec<(&'static str, StoredType)>),
    Projection,
    Retired(Retired),
}

pub(crate) struct EntityTypes {
    pub(crate) key: KeyType,
    pub(crate) state: StoredType,
    pub(crate) events: StoredType,
    pub(crate) commands: StoredType,
    pub(crate) replies: ReplyTypes,
    pub(crate) reply_version: u32,
    pub(crate) migrate_reply: MigrateReply,
    pub(crate) tasks: Vec<TaskKind>,
    pub(crate) replay: Replay,
    pub(crate) has_events: bool,
    pub(crate) keeps_events: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct KeyType {
    pub(crate) name: &'static str,
    /// Returns whether a text is that of a key.
    pub(crate) is_key: fn(&str) -> bool,
}

impl KeyType {
    pub(crate) fn of<K: Display + FromStr>() -> Self {
        Self {
            name: type_name::<K>(),
            is_key: |text| matches!(K::from_str(text), Ok(key) if key.to_string() == text),
        }
    }
}

impl Registered {
    pub(crate) fn entity<E: DurableEntity>(config: &DurableConfig) -> Self {
        let mut replies = ReplyTypes::default();
        E::reply_types(&mut replies);

        Self::Entity(Box::new(EntityTypes {
            key: KeyType::of::<E::Key>(),
            state: StoredType::versioned(E::STATE_VERSION, E::migrate_state),
            events: StoredType::versioned(E::EVENT_VERSION, E::migrate_event),
            commands: StoredType::versioned(E::COMMAND_VERSION, E::migrate_command),
            replies,
            reply_version: E::REPLY_VERSION,
            migrate_reply: |command, reply| {
                E::migrate_reply(&Stored::parse(command)?.decode()?, reply)
            },
            tasks: E::task_kinds(),
            replay: replay::<E>,
            has_events: TypeId::of::<E::Event>() != TypeId::of::<NoEvents>(),
            keeps_events: config.keeps_events(),
        }))
    }

    pub(crate) fn log<A: StateMachine>() -> Self {
        Self::Log(vec![
            ("entries", StoredType::versioned(A::VERSION, A::migrate)),
            (
                "responses",
                StoredType::versioned(A::VERSION, A::migrate_response),
            ),
            (
                "state",
                StoredType::versioned(A::STATE_VERSION, A::migrate_state),
            ),
        ])
    }
}

fn replay<E: DurableEntity>(events: &[&[u8]]) -> Result<Vec<u8>, CodecError> {
    let mut state = E::State::default();
    for event in events {
        let event = codec::decode(event, E::EVENT_VERSION, E::migrate_event)?;
        E::apply(&mut state, &event);
    }

    codec::canonical(&state)
}
