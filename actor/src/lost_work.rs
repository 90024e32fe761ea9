//! [`LostWork`]: what an actor had accepted and did not finish during a shutdown.

use std::collections::BTreeMap;
use std::fmt;

use crate::id::ActorPath;
use crate::sync::Mutex;

/// The work that one actor did not finish during a shutdown. See [`ShutdownError::lost_work`].
///
/// [`ShutdownError::lost_work`]: crate::ShutdownError::lost_work
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostWork {
    /// The path of the actor.
    pub actor: ActorPath,
    /// The number of messages that the actor had accepted and never started to handle.
    pub dropped_messages: u64,
    /// The number of messages whose handler failed or was interrupted.
    pub failed_messages: u64,
    /// The number of tasks that were cancelled before they had returned their result.
    pub cancelled_tasks: u64,
    /// The hooks, `"stopping"` or `"stopped"`, that failed, timed out or were skipped. `"handoff"`
    /// stands for the state of a sharded actor that did not reach its next node.
    pub failed_hooks: Vec<&'static str>,
}

impl fmt::Display for LostWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            ("dropped messages", self.dropped_messages),
            ("failed messages", self.failed_messages),
            ("cancelled tasks", self.cancelled_tasks),
        ];
        let counts = counts
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(name, count)| format!("{name}: {count}"));
        let hooks = self
            .failed_hooks
            .iter()
            .map(|hook| format!("`{hook}` did not complete"));

        let losses: Vec<_> = counts.chain(hooks).collect();
        write!(f, "{} ({})", self.actor, losses.join(", "))
    }
}

/// One addition to an actor's [`LostWork`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Loss {
    DroppedMessage,
    FailedMessage,
    CancelledTasks(usize),
    FailedHook(&'static str),
}

/// The work that the actors of a system have lost since its shutdown began.
#[derive(Default)]
pub(crate) struct Losses {
    /// `None` except during the shutdown.
    by_actor: Mutex<Option<BTreeMap<ActorPath, LostWork>>>,
}

impl Losses {
    pub(crate) fn start_recording(&self) {
        *self.by_actor.lock() = Some(BTreeMap::new());
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.by_actor.lock().is_some()
    }

    /// Ends the recording, and returns the losses in the order of the actors' paths.
    pub(crate) fn finish_recording(&self) -> Vec<LostWork> {
        let by_actor = self.by_actor.lock().take();
        by_actor.unwrap_or_default().into_values().collect()
    }

    pub(crate) fn record(&self, actor: &dyn Fn() -> ActorPath, loss: Loss) {
        let mut by_actor = self.by_actor.lock();
        let Some(by_actor) = &mut *by_actor else {
            return;
        };

        let lost = by_actor
            .entry(actor())
            .or_insert_with_key(|actor| LostWork {
                actor: actor.clone(),
                dropped_messages: 0,
                failed_messages: 0,
                cancelled_tasks: 0,
                failed_hooks: Vec::new(),
            });

        match loss {
            Loss::DroppedMessage => lost.dropped_messages += 1,
            Loss::FailedMessage => lost.failed_messages += 1,
            Loss::CancelledTasks(count) => lost.cancelled_tasks += count as u64,
            // Several instances of the actor can fail in the same hook.
            Loss::FailedHook(hook) if lost.failed_hooks.contains(&hook) => {}
            Loss::FailedHook(hook) => lost.failed_hooks.push(hook),
        }
    }
}
