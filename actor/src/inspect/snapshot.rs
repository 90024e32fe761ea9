//! A snapshot of the tree of actors.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::id::{ActorId, ActorPath};
use crate::refs::AnyActor;
use crate::system::System;
use crate::tree::{ActorState, AnyCell};

/// One actor at the time of the snapshot.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ActorInfo {
    /// Its identity.
    pub id: ActorId,
    /// Where it stands.
    pub path: ActorPath,
    /// How far below the root it stands.
    pub tree_depth: usize,
    /// What it is doing.
    pub state: ActorState,
    /// How many messages are queued; up to 256 more may be in its hands.
    pub mailbox_len: usize,
    /// How many may be; `usize::MAX` where the mailbox has no bound.
    pub mailbox_capacity: usize,
    /// How many its mailbox has shed, as they waited too long.
    pub shed: u64,
    /// How many it has handled, all instances together.
    pub handled: u64,
    /// How often it has failed.
    pub failed: u32,
    /// How often it was started again.
    pub restarts: u32,
    /// How long it was at work, extrapolated from one visit in 64.
    pub busy_time: Duration,
    /// How long a message waited before it was handled, from the last sample.
    pub queue_wait: Option<Duration>,
    /// Whose mailbox or answer its handler waits for; of several, the one for the longest.
    pub waits_for: Option<ActorPath>,
}

/// All actors of a system, parents before their children, siblings in the order of their starting.
///
/// It is taken actor by actor while they go on, so it need not show any one instant.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The actors.
    pub actors: Vec<ActorInfo>,
}

impl Snapshot {
    /// The actor at a path.
    #[must_use]
    pub fn find(&self, path: &str) -> Option<&ActorInfo> {
        self.actors.iter().find(|actor| actor.path.as_str() == path)
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for actor in &self.actors {
            let (indent, name) = (actor.tree_depth * 2, actor.path.name());
            write!(f, "{:indent$}{name}  {:?}", "", actor.state)?;
            write!(
                f,
                "  queued {}/{}",
                actor.mailbox_len, actor.mailbox_capacity
            )?;
            write!(f, "  handled {}", actor.handled)?;
            if actor.shed > 0 {
                write!(f, "  shed {}", actor.shed)?;
            }
            if actor.failed > 0 {
                write!(f, "  failed {}, restarted {}", actor.failed, actor.restarts)?;
            }
            if let Some(target) = &actor.waits_for {
                write!(f, "  waits for {target}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl System {
    /// Looks at all actors: state, mailbox, counts, and who waits for whom.
    ///
    /// It looks at them one after the other, from this thread: for a console or a health check, not
    /// for each request.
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
        // A list in place of recursion: a tree may be deeper than a stack.
        let mut stack = vec![(Arc::clone(self.root()), 0)];
        while let Some((cell, tree_depth)) = stack.pop() {
            let mut children = children(&*cell);
            // After the lock, which every spawn there takes.
            children.sort_unstable_by_key(|child| child.header().id);
            actors.push(actor_info(&*cell, tree_depth));
            stack.extend(
                children
                    .into_iter()
                    .rev()
                    .map(|child| (child, tree_depth + 1)),
            );
        }
        Snapshot { actors }
    }
}

pub(super) fn children(cell: &dyn AnyCell) -> Vec<Arc<dyn AnyCell>> {
    let table = cell.header().children.lock();
    let children = table.as_ref().map(|table| table.unordered());
    children.unwrap_or_default()
}

fn actor_info(cell: &dyn AnyCell, tree_depth: usize) -> ActorInfo {
    let header = cell.header();
    let stats = &header.stats;
    let (mailbox_len, mailbox_capacity) = cell.len_and_capacity();
    let target: Option<Arc<dyn AnyActor>> = header.wait_targets.lock().first().cloned();
    let stopping = cell.is_stopped();
    ActorInfo {
        id: header.id,
        path: header.path(),
        tree_depth,
        state: if stopping {
            ActorState::Stopping
        } else {
            stats.state()
        },
        mailbox_len,
        mailbox_capacity,
        shed: cell.shed_count(),
        handled: stats.handled.load(Ordering::Relaxed),
        failed: stats.failed.load(Ordering::Relaxed),
        restarts: stats.restarts.load(Ordering::Relaxed),
        busy_time: stats.busy_time(),
        queue_wait: stats.queue_wait(),
        waits_for: target.map(|target| target.path()),
    }
}
