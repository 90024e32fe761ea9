//! Snapshots of the supervision tree.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::failure::Failure;
use crate::id::{ActorId, ActorPath};
use crate::refs::AnyActor;
use crate::system::System;
use crate::tree::{ActorState, AnyCell};

/// The state and statistics of one actor in a [`Snapshot`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ActorInfo {
    /// The actor's id.
    pub id: ActorId,
    /// The actor's path.
    pub path: ActorPath,
    /// The depth in the supervision tree. The root has depth 0.
    pub tree_depth: usize,
    /// Whether the actor is [keyed](crate::KeyedActors), so that its name is a key.
    pub is_keyed: bool,
    /// Whether Greenroom runs the actor for itself, as it does for a node or a replicated log. An
    /// actor that has one of yours below it, such as the manager of a singleton, counts as yours.
    pub is_internal: bool,
    /// The actor's current state.
    pub state: ActorState,
    /// Whether the actor is handling a message, even if its handler is suspended.
    pub is_handling: bool,
    /// The handler that is running or suspended: the name of its message, as
    /// [`Actor::describe`](crate::Actor::describe) returns it, or a hook such as `"started"`.
    pub handler: Option<&'static str>,
    /// How long that handler has been running. Actors are sampled, so this can be up to a second
    /// too low.
    pub handler_age: Option<Duration>,
    /// The number of queued messages. The actor may hold up to 256 more in a dequeued batch.
    pub mailbox_len: usize,
    /// The mailbox capacity in messages, or `usize::MAX` if the mailbox is unbounded.
    pub mailbox_capacity: usize,
    /// The number of messages that the mailbox shed because they were queued too long.
    pub shed: u64,
    /// The number of messages handled, across restarts.
    pub handled: u64,
    /// The number of failures.
    pub failed: u32,
    /// The number of times the actor has been restarted.
    pub restarts: u32,
    /// The failure after which the actor is restarting, until a new instance has started.
    pub failure: Option<Failure>,
    /// The total time spent running, extrapolated from one in 64 time slices.
    pub busy_time: Duration,
    /// The time that the most recently sampled message spent in the mailbox.
    pub queue_wait: Option<Duration>,
    /// The actor whose reply or mailbox capacity the handler is waiting for. If there are several,
    /// the one it has waited for longest. The path of a remote actor starts with its node, as in
    /// `/@n2/user/stock`.
    pub waits_for: Option<ActorPath>,
    /// What describes the actor where its name must not be shown.
    #[cfg(feature = "axum")]
    pub(super) message_type: &'static str,
}

/// A snapshot of all actors in a system.
///
/// The snapshot is not atomic: actors keep running while they are read one by one. It prints as a
/// tree of your actors, followed by [Greenroom's own](ActorInfo::is_internal).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Snapshot {
    /// The actors, with parents before their children and siblings in spawn order.
    pub actors: Vec<ActorInfo>,
}

impl Snapshot {
    /// Returns the actor with the absolute path `path`, if any.
    #[must_use]
    pub fn find(&self, path: &str) -> Option<&ActorInfo> {
        self.actors.iter().find(|actor| actor.path.as_str() == path)
    }

    /// Returns the cycles of actors that [wait](ActorInfo::waits_for) for each other. Each waits
    /// for the next one, and the last for the first, until one of their calls times out.
    ///
    /// Most cycles of asks end within 100 ms, with [`AskError::Cycle`](crate::AskError::Cycle).
    /// Those that last include a deferred reply, or a tell to a full mailbox.
    ///
    /// A cycle that passes through another node is not found. The actors are not read at the same
    /// instant, so a cycle that is gone in the next snapshot may never have existed.
    #[must_use]
    pub fn ask_cycles(&self) -> Vec<Vec<&ActorInfo>> {
        let mut unvisited: BTreeMap<_, _> = self
            .actors
            .iter()
            .filter(|actor| actor.waits_for.is_some())
            .map(|actor| (actor.path.as_str(), actor))
            .collect();

        let mut cycles = Vec::new();
        while let Some((_, mut last)) = unvisited.pop_first() {
            let mut chain = vec![last];
            while let Some(target) = &last.waits_for
                && let Some(next) = unvisited.remove(target.as_str())
            {
                chain.push(next);
                last = next;
            }

            // The chain ends in a cycle if its last actor waits for one of its members.
            let start = chain
                .iter()
                .position(|actor| Some(&actor.path) == last.waits_for.as_ref());
            if let Some(start) = start {
                cycles.push(chain.split_off(start));
            }
        }

        cycles
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (internal, of_user): (Vec<_>, Vec<_>) =
            self.actors.iter().partition(|actor| actor.is_internal);

        for actor in of_user {
            write_line(f, actor)?;
        }

        if !internal.is_empty() {
            writeln!(f, "Greenroom's own actors")?;
        }
        for actor in internal {
            write_line(f, actor)?;
        }

        Ok(())
    }
}

fn write_line(f: &mut fmt::Formatter<'_>, actor: &ActorInfo) -> fmt::Result {
    let indent = actor.tree_depth * 2;
    let name = actor.path.name();
    write!(f, "{:indent$}{name}  {:?}", "", actor.state)?;
    write!(
        f,
        "  queued {}/{}",
        actor.mailbox_len, actor.mailbox_capacity
    )?;
    write!(f, "  handled {}", actor.handled)?;

    if let Some((handler, age)) = actor.handler.zip(actor.handler_age) {
        write!(f, "  in {handler} for {:.1} s", age.as_secs_f64())?;
    }

    if actor.shed > 0 {
        write!(f, "  shed {}", actor.shed)?;
    }

    if actor.failed > 0 || actor.restarts > 0 {
        write!(f, "  failed {}, restarted {}", actor.failed, actor.restarts)?;
    }

    if let Some(failure) = &actor.failure {
        write!(f, "  after: {failure:#}")?;
    }

    if let Some(target) = &actor.waits_for {
        write!(f, "  waits for {target}")?;
    }

    writeln!(f)
}

impl System {
    /// Takes a snapshot of every actor's state, running handler, mailbox, counters and wait target.
    ///
    /// This visits all actors on the calling thread. Use it for a console or a health check, not on
    /// every request.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Echo;
    /// # #[actor] impl Echo { #[message] fn say(&mut self, n: u32) -> u32 { n } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// # let echo = system.spawn("echo", || Echo).await?;
    /// let snapshot = system.inspect();
    /// println!("{snapshot}");
    /// let fullest = snapshot.actors.iter().max_by_key(|actor| actor.mailbox_len);
    /// # let _ = (fullest, echo); Ok(()) }
    /// ```
    #[must_use]
    pub fn inspect(&self) -> Snapshot {
        let mut actors = Vec::new();
        // An explicit stack, because recursion could overflow on a deep tree.
        let mut stack = vec![(Arc::clone(self.root()), 0)];
        while let Some((cell, tree_depth)) = stack.pop() {
            let mut children = children(&*cell);
            // Sort outside the lock, which every spawn under this parent also takes.
            children.sort_unstable_by_key(|child| child.header().id);
            actors.push(actor_info(&*cell, tree_depth));

            for child in children.into_iter().rev() {
                stack.push((child, tree_depth + 1));
            }
        }

        classify_by_subtree(&mut actors);
        Snapshot { actors }
    }
}

/// Leaves a top-level actor and its descendants internal only if all of them are, so that each of
/// the two lists consists of whole subtrees.
fn classify_by_subtree(actors: &mut [ActorInfo]) {
    for subtree in actors.chunk_by_mut(|_, next| next.tree_depth > 1) {
        let is_internal = subtree.iter().all(|actor| actor.is_internal);
        for actor in subtree {
            actor.is_internal = is_internal;
        }
    }
}

pub(super) fn children(cell: &dyn AnyCell) -> Vec<Arc<dyn AnyCell>> {
    cell.header()
        .with_children(|children| children.unordered())
        .unwrap_or_default()
}

fn actor_info(cell: &dyn AnyCell, tree_depth: usize) -> ActorInfo {
    let header = cell.header();
    let stats = &header.stats;

    let (mailbox_len, mailbox_capacity) = cell.len_and_capacity();
    let target: Option<Arc<dyn AnyActor>> = header
        .used_links()
        .and_then(|links| links.wait_targets.lock().first().cloned());
    let is_stopping = cell.is_stopped();
    let handler = header.activity.running_handler();

    ActorInfo {
        id: header.id,
        path: header.path(),
        tree_depth,
        is_keyed: header.is_keyed,
        is_internal: header.is_internal,
        state: if is_stopping {
            ActorState::Stopping
        } else {
            stats.state()
        },
        is_handling: stats.is_active(),
        handler: handler.map(|handler| handler.name),
        handler_age: handler.map(|handler| handler.age),
        mailbox_len,
        mailbox_capacity,
        shed: cell.shed_count(),
        handled: stats.handled.load(Ordering::Relaxed),
        failed: stats.failed.load(Ordering::Relaxed),
        restarts: stats.restarts.load(Ordering::Relaxed),
        failure: header.failure(),
        busy_time: stats.busy_time(),
        queue_wait: stats.queue_wait(),
        waits_for: target.map(|target| match target.peer_name() {
            Some(node) => ActorPath::root(&format!("@{node}{}", target.path())),
            None => target.path(),
        }),
        #[cfg(feature = "axum")]
        message_type: cell.message_type(),
    }
}
