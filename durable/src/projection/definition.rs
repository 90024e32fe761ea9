//! [`Projection`]: the definition of a projection, and the items that its handler gets.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use greenroom::codec::{self, CodecError};
use greenroom::{ActorResult, Failure, SpawnError};
#[cfg(feature = "postgres")]
use greenroom_protocols::postgres::Postgres;
use greenroom_resilience::{Backoff, Jitter};

use super::control::ProjectionRef;
use super::outbox::{Outbox, SendHandler};
#[cfg(feature = "postgres")]
use super::postgres::{Database, ProjectionTransaction};
use super::projector::Projector;
use crate::cursor::rounds::RoundConfig;
use crate::cursor::states::revision_of;
use crate::entity::definition::DurableEntity;
use crate::entity::instance::feed_kind;
use crate::runtime::EntityRuntime;
use crate::shard::feed::{Content, FeedKind, Item};
use crate::wire::Request;

const MAX_NAME_LEN: usize = 64;

/// The most shards in one transaction.
#[cfg(feature = "postgres")]
const SHARDS_PER_TRANSACTION: usize = 64;

/// Decodes an item with a floor for its revision, and starts its handler, which also gets a `T`.
pub(super) type Handler<T> =
    dyn Fn(T, &Item, u64) -> Result<BoxFuture<'static, ActorResult>, CodecError> + Send + Sync;

/// A handler for all events of the entity type `E`, such as one that builds a read model. See
/// `docs/entities/projections.md` for an example and the guarantees.
///
/// If `E` has no events, the handler gets the latest [state](Change::State) of each entity, like a
/// projection of durable state in Akka.
#[must_use = "a projection does nothing until it is started"]
pub struct Projection<E> {
    definition: Definition,
    entity: PhantomData<fn(E)>,
}

pub(super) struct Definition {
    pub(super) name: Arc<str>,
    pub(super) mode: Mode,
    pub(super) kind: FeedKind,
    pub(super) concurrency: usize,
    pub(super) batch_size: usize,
    pub(super) attempt_timeout: Duration,
    pub(super) backoff: Backoff,
    pub(super) starts_at_oldest: bool,
}

pub(super) enum Mode {
    AtLeastOnce(Box<Handler<()>>),
    ToEntities(Box<SendHandler>),
    #[cfg(feature = "postgres")]
    ExactlyOnce(Box<Database>),
}

/// An event or a state of an entity, or its deletion.
#[non_exhaustive]
pub struct FeedItem<E: DurableEntity> {
    /// The key of the entity.
    pub key: E::Key,
    /// The revision of the entity. It increases with each change, even across a deletion or a
    /// restore, but not always by 1. Use it with the key to recognize a repeat.
    pub number: u64,
    /// When its command started, by the wall clock of the entity's node. For a state, it can also
    /// be the time of a change that was skipped, or the time at which a new projection has read it.
    pub time: SystemTime,
    /// What has happened.
    pub change: Change<E::Event, E::ProjectedState>,
}

/// What has happened to an entity. A type has either events or states, so a `match` on an owned
/// value needs an arm for only one of the two. Through a reference, add `_ => {}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change<Event, State = !> {
    /// It has persisted this event, which has been migrated to the current version.
    Event(Event),
    /// It has no events, and this is its latest state, migrated to the current version.
    ///
    /// Earlier states and deletions may be skipped. Only an at-least-once projection can get the
    /// same revision again.
    ///
    /// See `docs/entities/projections.md#projections-of-states`.
    State(State),
    /// It was deleted. Later events belong to a new entity.
    ///
    /// See `docs/entities/entities.md#deletion`.
    Deleted,
}

impl<E: DurableEntity> FeedItem<E> {
    /// Creates an item at the Unix epoch, to test a handler.
    pub const fn new(
        key: E::Key,
        number: u64,
        change: Change<E::Event, E::ProjectedState>,
    ) -> Self {
        let time = SystemTime::UNIX_EPOCH;
        Self {
            key,
            number,
            time,
            change,
        }
    }

    /// Raises the revision of a state to `floor`. A state that has not changed since a restore then
    /// replaces those that were lost, even in a read model that ignores lower revisions.
    fn decode(item: &Item, floor: u64) -> Result<Self, CodecError> {
        let change = match &item.content {
            Content::Event(event) => {
                Change::Event(codec::decode(event, E::EVENT_VERSION, E::migrate_event)?)
            }
            Content::State {
                state: Some(state), ..
            } => {
                let state = codec::decode(state, E::STATE_VERSION, E::migrate_state)?;
                let no_state = || CodecError::new("remove `event = NoEvents` from `#[entity]`");
                Change::State(E::project_state(state).ok_or_else(no_state)?)
            }
            Content::Deletion | Content::State { state: None, .. } => Change::Deleted,
            Content::UnreadState | Content::Absent => unreachable!("a handler gets no such item"),
        };
        let number = revision_of(item).map_or(item.number, |revision| revision.max(floor));

        Ok(Self {
            time: SystemTime::from(item.time),
            ..Self::new(codec::decode_key(&item.entity)?, number, change)
        })
    }
}

impl<E: DurableEntity> Projection<E> {
    /// Defines the projection `name`, whose `handler` gets each item at least once. After a crash
    /// or a move of a shard, it gets those of about the last second again. A restore of the cluster
    /// pauses it, until an operator [rebuilds or resumes](super::ProjectionAction) it.
    ///
    /// `handler` is cloned for each item, so it can own a client. Keep large values in an `Arc`.
    ///
    /// The name has 1 to 64 ASCII letters, digits, hyphens, dots or underscores, and identifies the
    /// stored progress.
    pub fn at_least_once<F>(
        name: &str,
        handler: impl FnOnce(FeedItem<E>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ActorResult> + Send + 'static,
    {
        let handler: Box<Handler<()>> = Box::new(move |(), item, floor| {
            let handler = handler.clone();
            Ok(Box::pin(handler(FeedItem::decode(item, floor)?)))
        });
        Self::new(name, Mode::AtLeastOnce(handler), 64)
    }

    /// Defines the projection `name`, whose `handler` sends messages to entities. They are stored
    /// with the progress, so each item takes effect exactly once, and once more after a rebuild.
    /// The handler can run again for an item, so it must have no other effects.
    ///
    /// If a message fails, it is retried and parked, and holds up the later items of its shard. See
    /// `docs/entities/entities.md#messages` for that, and `docs/entities/projections.md` for an
    /// example.
    pub fn to_entities(
        name: &str,
        handler: impl Fn(FeedItem<E>, &Outbox) -> ActorResult + Send + Sync + 'static,
    ) -> Self {
        let handler: Box<SendHandler> = Box::new(move |item, floor, outbox| {
            Ok(handler(FeedItem::decode(item, floor)?, outbox))
        });
        Self::new(name, Mode::ToEntities(handler), 64)
    }

    /// Defines the projection `name`, whose `handler` runs in a transaction of the database
    /// `postgres` that also stores the progress. So what it does there takes effect exactly once.
    ///
    /// `handler` is cloned for each item, so it can own a client. Keep large values in an `Arc`.
    ///
    /// The progress is in the table `greenroom_projection_offsets`, and for states also in
    /// `greenroom_projection_revisions`. They are created if they are missing. The database need
    /// not be the one that stores the entities. It is first used when the projection runs, so an
    /// outage delays only the projection.
    ///
    /// The progress counts the events of each shard and uses no transaction IDs of the server, so
    /// the feed does not wait for unrelated open transactions or undecided two-phase commits.
    ///
    /// # After a restore
    ///
    /// A restore of the cluster pauses a projection of states. Resume it if its read model is from
    /// the same dump as the entities, and rebuild it otherwise. One of events checks its offsets:
    ///
    /// - If the entities and the read model are from the same dump, the projection continues, also
    ///   on another server. A dump from before a change of the shard count needs a rebuild.
    /// - If only the read model is restored, it gets the lost items again, unless the retention has
    ///   deleted them or their entities have been erased. A shard notices the restore at its next
    ///   event, when it moves, or when the projection is resumed.
    /// - If only the entities are, the projection fails in each shard in which the read model has
    ///   items that were lost, even after further events. Pause it, clear the read model, and
    ///   rebuild it.
    #[cfg(feature = "postgres")]
    pub fn exactly_once<H, F>(name: &str, postgres: &Postgres, handler: H) -> Self
    where
        H: FnOnce(ProjectionTransaction, FeedItem<E>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = ActorResult> + Send + 'static,
    {
        let handler: Box<Handler<_>> = Box::new(move |transaction, item, floor| {
            let handler = handler.clone();
            Ok(Box::pin(handler(
                transaction,
                FeedItem::decode(item, floor)?,
            )))
        });
        let database = Box::new(Database::new(postgres, handler));
        Self::new(name, Mode::ExactlyOnce(database), 2)
    }

    fn new(name: &str, mode: Mode, concurrency: usize) -> Self {
        let kind = feed_kind::<E>();
        let definition = Definition {
            name: name.into(),
            mode,
            kind,
            concurrency,
            batch_size: 256,
            attempt_timeout: Duration::from_secs(30),
            backoff: Backoff::exponential(Duration::from_millis(150)..=Duration::from_secs(10))
                .jitter(Jitter::Equal),
            // Its scan of the stored states replaces the earlier items.
            starts_at_oldest: kind == FeedKind::States,
        };
        Self {
            definition,
            entity: PhantomData,
        }
    }

    /// Returns the name of the projection.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.definition.name
    }

    /// Sets the most handlers that run at once on one node, each for other shards. In exactly-once
    /// mode, each has a connection. The limit applies to each
    /// [partition](crate::store::EntityStore::partition_of) of the store, so that one
    /// which hangs holds up no other. Default: 64, or 2 in exactly-once mode.
    ///
    /// Retries leave one handler to the other shards, unless there is only one.
    pub const fn concurrency(mut self, concurrency: usize) -> Self {
        self.definition.concurrency = concurrency;
        self
    }

    /// Sets the most items after which the progress is stored, which in exactly-once mode are one
    /// transaction. If several entities update the same rows, use 1 to avoid deadlocks between
    /// those transactions. Default: 256.
    pub const fn batch_size(mut self, size: usize) -> Self {
        self.definition.batch_size = size;
        self
    }

    /// Sets the time after which a handler is cancelled and counts as failed. Default: 30 s.
    pub const fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.definition.attempt_timeout = timeout;
        self
    }

    /// Sets the delays between the attempts to handle an event. Default: exponential from 150 ms to
    /// 10 s, with equal jitter.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.definition.backoff = backoff;
        self
    }

    /// Lets a new or rebuilt projection start after the events that the
    /// [retention](crate::DurableConfig::event_retention) has deleted. By default, it
    /// fails in each shard that has lost any. It also misses the events that other entities of such
    /// a shard had persisted before.
    ///
    /// It also allows a rebuild without the erased events of deleted entities, which is refused by
    /// default. That is right for a read model that keeps nothing of a deleted entity.
    pub const fn start_at_oldest(mut self) -> Self {
        self.definition.starts_at_oldest = true;
        self
    }
}

impl Definition {
    fn round_config(&self) -> RoundConfig {
        RoundConfig {
            concurrency: self.concurrency,
            batch_size: self.batch_size,
            shards_per_round: match self.mode {
                Mode::AtLeastOnce(_) | Mode::ToEntities(_) => 1,
                #[cfg(feature = "postgres")]
                Mode::ExactlyOnce(_) => SHARDS_PER_TRANSACTION,
            },
            backoff: self.backoff.clone(),
            starts_at_oldest: self.starts_at_oldest,
            can_repeat_items: matches!(self.mode, Mode::AtLeastOnce(_)),
            pauses_after_restore: match self.mode {
                Mode::AtLeastOnce(_) => true,
                Mode::ToEntities(_) => false,
                // The offsets show a lost event, but a state can be newer than its offset.
                #[cfg(feature = "postgres")]
                Mode::ExactlyOnce(_) => self.kind == FeedKind::States,
            },
        }
    }

    fn problem(&self) -> Option<&'static str> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let has_valid_length = (1..=MAX_NAME_LEN).contains(&self.name.len());

        if !has_valid_length || !self.name.chars().all(is_allowed) {
            Some("use a name of 1 to 64 ASCII letters, digits, hyphens, dots or underscores")
        } else if self.concurrency == 0 || self.batch_size == 0 || self.attempt_timeout.is_zero() {
            Some("`concurrency`, `batch_size` and `attempt_timeout` must not be 0")
        } else if self.backoff.validate().is_err() {
            Some("`backoff` is invalid; `Backoff::validate` says why")
        } else {
            None
        }
    }
}

impl EntityRuntime {
    /// Runs `projection` for the shards that this node owns, until the node stops. Call it on each
    /// node that hosts the entities, after [`start`](Self::start).
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if this node does not host `E` or already runs the projection, or a
    /// setting is invalid.
    pub fn project<E: DurableEntity>(
        &self,
        projection: Projection<E>,
    ) -> Result<ProjectionRef<E>, SpawnError> {
        let name = Arc::clone(&projection.definition.name);
        let started = self.start_projection(E::NAME, projection.definition);

        started.map_err(|problem| {
            let text = format!(
                "cannot start the projection {name:?} of {:?}: {problem}",
                E::NAME
            );
            SpawnError::Failed(Failure::message(text))
        })?;

        Ok(self.entities::<E>().projection(&name))
    }

    fn start_projection(
        &self,
        entity_type: &str,
        definition: Definition,
    ) -> Result<(), &'static str> {
        if let Some(problem) = definition.problem() {
            return Err(problem);
        }

        let actors = self.router().actors::<Request>(entity_type);
        let hosted = self.registered(entity_type).zip(actors);
        let (registered, actors) = hosted.ok_or("start the entities on this node first")?;

        let name = &definition.name;
        let config = definition.round_config();
        let senders = match definition.mode {
            Mode::ToEntities(_) => self.shard_keys(name).map(Arc::from).collect(),
            Mode::AtLeastOnce(_) => Vec::new(),
            #[cfg(feature = "postgres")]
            Mode::ExactlyOnce(_) => Vec::new(),
        };

        let engine = &registered.engine;
        let now = engine.now();
        let is_added = engine.update(|engine| engine.add_projection(now, name, config, senders));
        if !is_added {
            return Err("this node already runs it");
        }
        registered.set_has_projections();

        let definition = Arc::new(definition);
        for partition in 0..self.partitions().count() {
            let projector = Projector {
                engine: Arc::clone(engine),
                definition: Arc::clone(&definition),
                partition,
                started_at: now.wall,
            };
            self.spawn_worker(&actors, Box::pin(projector.run()));
        }
        Ok(())
    }
}

impl<E: DurableEntity> fmt::Debug for Projection<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Projection({}/{})", E::NAME, self.name())
    }
}

impl<E: DurableEntity<Event: fmt::Debug, ProjectedState: fmt::Debug>> fmt::Debug for FeedItem<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedItem")
            .field("key", &format_args!("{}", self.key))
            .field("number", &self.number)
            .field("time", &self.time)
            .field("change", &self.change)
            .finish()
    }
}
