//! [`Post`]: brings letters to entities.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Entities, EntityError, System};
use tokio::time::Instant;

use super::letter::{Letter, LetterId};
use super::store::EventStore;
use crate::entities::{Shards, parse_key};

/// For new letters.
const LOOK: Duration = Duration::from_millis(100);

/// A letter that was not taken by then is brought again.
const AGAIN: Duration = Duration::from_secs(5);

/// And one for a key that can't be one is looked at again: another version may know better.
const HOPELESS: Duration = Duration::from_secs(60 * 60);

/// Brings [letters](Letter) to the entities of one kind, each again and again until it is taken,
/// and wakes those that sleep. The [module](super#what-entities-tell-each-other) has an example.
#[must_use = "nothing is brought before `start`"]
pub struct Post<K, M> {
    store: Arc<dyn EventStore>,
    entities: Entities<K, M>,
    shards: Option<Shards>,
    message: Arc<dyn Fn(Letter) -> M + Send + Sync>,
}

/// Looks for letters.
struct Postman<K, M> {
    post: Post<K, M>,
    /// What it has brought, and until when that is left alone.
    brought: BTreeMap<LetterId, Instant>,
    /// Who has no room in this round: what comes later must not overtake what has to wait.
    busy: BTreeSet<String>,
    /// The last one of the page that it has read last.
    last: Option<LetterId>,
}

impl<K, M> Post<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    /// That of these entities, whose letters are in this store, and become messages so.
    pub fn of(
        store: &Arc<impl EventStore>,
        entities: &Entities<K, M>,
        message: impl Fn(Letter) -> M + Send + Sync + 'static,
    ) -> Self {
        Self {
            store: Arc::clone(store) as _,
            entities: entities.clone(),
            shards: None,
            message: Arc::new(message),
        }
    }

    /// Leaves letters to other nodes whose entities are there: for those that are spread.
    pub fn shards(mut self, shards: &Shards) -> Self {
        self.shards = Some(shards.clone());
        self
    }

    /// Begins, until the system shuts down.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: there is an actor of this name, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may have begun.
    pub async fn start(self, system: &System, name: impl Into<String>) -> Result<(), SpawnError> {
        let postman = system.spawn(name, move || Postman {
            post: self.clone(),
            brought: BTreeMap::new(),
            busy: BTreeSet::new(),
            last: None,
        });
        postman.await.map(drop)
    }
}

impl<K, M> Postman<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    fn bring(&mut self, letter: Letter) {
        let Post {
            entities,
            shards,
            message,
            ..
        } = &self.post;
        let is_here = shards.as_ref().is_none_or(|it| it.has(&letter.to));
        let is_brought = self.brought.contains_key(&letter.id);
        if !is_here || is_brought || self.busy.contains(&letter.to) {
            return;
        }
        let (id, to) = (letter.id.clone(), letter.to.clone());
        let entity = parse_key::<K>(&to).map(|key| entities.get(&key));
        let rest = match entity {
            Some(Ok(entity)) if entity.try_tell(message(letter)).is_ok() => AGAIN,
            // There is no room, or the system is about to end.
            Some(Ok(_) | Err(EntityError::Spawn(_))) => {
                self.busy.insert(to);
                return;
            }
            Some(Err(_)) | None => {
                tracing::error!(letter = %id, to, "a letter is for nobody: that is no key here");
                HOPELESS
            }
        };
        self.brought.insert(id, Instant::now() + rest);
    }
}

impl<K, M> Actor for Postman<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        Ok(ctx.set_interval("look", LOOK, || ())?)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        self.brought.retain(|_, until| Instant::now() < *until);
        if self.last.is_none() {
            self.busy.clear();
        }
        match self.post.store.letters(self.last.take()).await {
            Ok(mut letters) => {
                // After the last one, from the first one again.
                self.last = letters.last().map(|letter| letter.id.clone());
                letters.sort_unstable_by(|one, other| one.id.cmp(&other.id));
                letters.into_iter().for_each(|letter| self.bring(letter));
            }
            Err(error) => tracing::debug!(%error, "letters have to wait"),
        }
        Ok(())
    }
}

impl<K, M> Clone for Post<K, M> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            entities: self.entities.clone(),
            shards: self.shards.clone(),
            message: Arc::clone(&self.message),
        }
    }
}

impl<K, M> fmt::Debug for Post<K, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Post")
            .field("entities", &self.entities)
            .finish_non_exhaustive()
    }
}
