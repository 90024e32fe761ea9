//! [`Polls`]: the requests that the subscribers of one node share.
//!
//! # Design
//!
//! Subscribers at the same position of an entity wait for the same poll. It runs in a task of its
//! own, so it depends neither on the deadline of a subscriber, nor on whether that one is polled.
//!
//! A request that has been sent cannot be taken back. So its task keeps its permits until the
//! answer or the timeout, even without subscribers. Otherwise cancelled calls could fill a mailbox.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, timeout};

use super::EntityRuntime;
use super::resend::Target;
use crate::error::CommandError;
use crate::wire::{DEFAULT_TIMEOUT, Follow, Refusal, Request, Response, Updates};

/// The time after which a poll checks that its entity is still available.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// The time before that check if the entity has stopped. A handoff usually ends meanwhile, and
/// more subscribed entities than fit in memory do not displace each other in a busy loop.
const CHECK_DELAY: Duration = Duration::from_millis(50);

/// The most polls from one node to one entity. One waits for the next change, and the others serve
/// the subscribers that catch up. Even a hundred nodes leave most of a mailbox to commands.
const MAX_PER_ENTITY: usize = 4;

/// The most polls from one node to one shard that are resent until it is available. They wait in
/// the buffer of the shard, which has 2,048 places by default, and which commands also need.
const MAX_RESENT_PER_SHARD: usize = 16;

type Answer = Result<Updates, CommandError>;

/// The type and the key of an entity.
type EntityId = (&'static str, String);

pub(crate) struct Polls {
    /// Has an entry only while a task polls the entity.
    entities: Mutex<BTreeMap<EntityId, Polled>>,
    shards: Vec<Semaphore>,
}

#[derive(Default)]
struct Polled {
    /// The polls that a subscriber can join, by position.
    open: BTreeMap<Option<u64>, watch::Sender<Option<Answer>>>,
    /// Shared with each task.
    permits: Arc<Permits>,
    tasks: usize,
}

struct Permits {
    any: Semaphore,
    /// Lets the subscribers that start during one request for the state share the next one.
    state: Semaphore,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            any: Semaphore::new(MAX_PER_ENTITY),
            state: Semaphore::new(1),
        }
    }
}

/// When an entity that has no updates answers a request.
#[derive(Clone, Copy)]
enum Respond {
    OnChange,
    Immediately,
}

/// The task of one poll.
struct SharedPoll {
    runtime: EntityRuntime,
    entity: EntityId,
    after: Option<u64>,
    answer: watch::Sender<Option<Answer>>,
    permits: Arc<Permits>,
}

impl Polls {
    pub(crate) fn new(shard_count: u32) -> Self {
        let shards = (0..shard_count).map(|_| Semaphore::new(MAX_RESENT_PER_SHARD));
        Self {
            entities: Mutex::default(),
            shards: shards.collect(),
        }
    }
}

impl EntityRuntime {
    /// Returns what follows the revision `after` of `entity`, or its state if that is `None`. If
    /// nothing changes for a while, it returns no events.
    pub(crate) async fn poll_entity(&self, entity: EntityId, after: Option<u64>) -> Answer {
        let mut receiver = self.join_poll(entity, after);
        let answer = receiver.wait_for(Option::is_some).await;

        let stopped = || Err(CommandError::Unavailable("the node has stopped".to_owned()));
        let answer = answer.ok().and_then(|answer| answer.clone());
        answer.unwrap_or_else(stopped)
    }

    fn join_poll(&self, entity: EntityId, after: Option<u64>) -> watch::Receiver<Option<Answer>> {
        let mut entities = self.shared.polls.entities.lock();
        let polled = entities.entry(entity.clone()).or_default();
        if let Some(answer) = polled.open.get(&after) {
            return answer.subscribe();
        }

        let (answer, receiver) = watch::channel(None);
        polled.open.insert(after, answer.clone());
        polled.tasks += 1;
        let poll = SharedPoll {
            runtime: self.clone(),
            entity,
            after,
            answer,
            permits: Arc::clone(&polled.permits),
        };

        // A runtime that has shut down drops the task at once, which takes the lock.
        drop(entities);
        self.system().spawn_task(poll.run());
        receiver
    }
}

impl SharedPoll {
    async fn run(self) {
        let limit = POLL_TIMEOUT + DEFAULT_TIMEOUT;
        let answer = timeout(limit, self.fetch()).await.unwrap_or_else(|_| {
            let text = format!("the subscription has had no answer for {limit:?}");
            Some(Err(CommandError::Unavailable(text)))
        });

        // First, so that a subscriber that asks again does not get the same answer.
        self.close();
        self.answer.send_replace(answer);
    }

    /// Returns `None` if all subscribers have left.
    async fn fetch(&self) -> Option<Answer> {
        let (name, key) = &self.entity;
        let check_at = Instant::now() + POLL_TIMEOUT;

        let _state = match self.after {
            None => Some(self.acquire(&self.permits.state).await?),
            Some(_) => None,
        };
        let _any = self.acquire(&self.permits.any).await?;

        let remaining = check_at.saturating_duration_since(Instant::now());
        if self.after.is_some() && !remaining.is_zero() {
            let request = |reply| self.request(Respond::OnChange, reply);
            let asked = self
                .runtime
                .router()
                .ask(name, key, remaining, request)
                .await;
            match asked.map_err(|unanswered| unanswered.refusal) {
                Err(Refusal::Unavailable(_)) => sleep(CHECK_DELAY).await,
                answer => return Some(answer.map_err(Into::into)),
            }
        }

        let shard = self.runtime.sharding().shard_of(key);
        let shard = &self.runtime.shared.polls.shards[shard as usize];
        let _shard = self.acquire(shard).await?;

        // A later subscriber must see the commands that reply while this request is on its way.
        self.close_if(|| self.after.is_none());

        let target = Target {
            runtime: Some(self.runtime.clone()),
            key: Ok(key.into()),
        };
        let request = |_: &_, _, reply| self.request(Respond::Immediately, reply);
        Some(target.call(name, DEFAULT_TIMEOUT, request).await)
    }

    fn request(&self, respond: Respond, reply: Response<Updates>) -> Request {
        let waiter = match respond {
            Respond::OnChange => Some(self.runtime.shared.session.id),
            Respond::Immediately => None,
        };

        let follow = Follow {
            after: self.after,
            waiter,
        };
        Request::Follow(Box::new(follow), reply)
    }

    /// Waits for a permit. Returns `None` as soon as all subscribers have left.
    async fn acquire<'a>(&self, permits: &'a Semaphore) -> Option<SemaphorePermit<'a>> {
        let mut permit = pin!(permits.acquire());
        loop {
            tokio::select! {
                biased;
                () = self.answer.closed() => {}
                permit = &mut permit => return Some(permit.expect("the semaphore is never closed")),
            }

            // A subscriber may have joined since the last one left.
            let is_abandoned = self.close_if(|| self.answer.is_closed());
            if is_abandoned {
                return None;
            }
        }
    }

    /// Lets no further subscriber join.
    fn close(&self) {
        self.close_if(|| true);
    }

    /// Lets no further subscriber join if `condition` holds, and returns whether it does. None can
    /// join while it is checked.
    fn close_if(&self, condition: impl FnOnce() -> bool) -> bool {
        let mut entities = self.runtime.shared.polls.entities.lock();
        let polled = entities.get_mut(&self.entity);
        let open = &mut polled.expect("an entity is listed while it has tasks").open;

        // Once this poll is closed, a later one can be listed at the same position.
        let listed = open.get(&self.after);
        let is_listed = listed.is_some_and(|answer| answer.same_channel(&self.answer));

        let holds = condition();
        if holds && is_listed {
            open.remove(&self.after);
        }
        holds
    }
}

impl Drop for SharedPoll {
    fn drop(&mut self) {
        self.close();

        let mut entities = self.runtime.shared.polls.entities.lock();
        if let Some(polled) = entities.get_mut(&self.entity) {
            polled.tasks -= 1;
            if polled.tasks == 0 {
                entities.remove(&self.entity);
            }
        }
    }
}
