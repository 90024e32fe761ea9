//! [`Unsupervised`]: an instance and its context without a task, which a test drives by hand.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll, Wake, Waker};

use futures::task::AtomicWaker;

use super::message_loop::Exit;
use super::task::{ActorTask, FirstStart};
use crate::behavior::{Actor, Context, hooks_of};
use crate::failure::Failure;
use crate::mailbox::MailboxPolicy;
use crate::refs::{AnyActor, current_actor};
use crate::signal::StopReason;
use crate::tree::{ActorCell, AnyCell, CellHeader, ChildSpec, flag};

/// An actor that runs only while [`run_until`](Self::run_until) is polled.
///
/// It has a path below its parent, but is not among that actor's children. So nothing supervises
/// it, and no shutdown waits for it.
pub(crate) struct Unsupervised<A: Actor> {
    task: ActorTask<A>,
    relay: Arc<WakeRelay>,
}

/// Forwards wakeups to whoever polls the actor, because a mailbox keeps its first waker for good.
#[derive(Default)]
struct WakeRelay(AtomicWaker);

impl Wake for WakeRelay {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

impl<A: Actor> Unsupervised<A> {
    pub(crate) fn new(parent: &Arc<dyn AnyCell>, instance: A) -> Self {
        let environment = Arc::clone(parent.environment());
        // Nothing may have been spawned yet, and the timers need a runtime.
        environment.runtime();

        let name = format!("${}", environment.next_id().as_u64());
        let spec = ChildSpec {
            hooks: hooks_of::<A>(),
            ..ChildSpec::default()
        };
        let header = CellHeader::new(name.into(), Some(Arc::clone(parent)), environment, spec);

        // Without batches, an empty mailbox means that no message is waiting.
        let policy = MailboxPolicy {
            batching_disabled: true,
            ..MailboxPolicy::default()
        };
        let cell = ActorCell::new(policy, header, A::describe);

        Self {
            task: ActorTask::new(cell, FirstStart::Done(instance)),
            relay: Arc::default(),
        }
    }

    pub(crate) fn context(&self) -> &Context<A> {
        &self.task.typed.ctx
    }

    pub(crate) fn instance(&self) -> &A {
        let instance = self.task.typed.instance.as_ref();
        instance.expect("the instance is dropped only with the actor")
    }

    pub(crate) fn parts(&mut self) -> (&mut A, &mut Context<A>) {
        let typed = &mut self.task.typed;
        let instance = typed.instance.as_mut();
        let instance = instance.expect("the instance is dropped only with the actor");
        (instance, &mut typed.ctx)
    }

    /// Runs the message loop until `future` has completed and the actor is idle or has terminated.
    /// Returns early if the actor fails.
    pub(crate) async fn run_until<T>(
        &mut self,
        future: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let mut future = pin!(futures::future::maybe_done(future));

        while !self.task.core.cell.header().has_flag(flag::ENDED) {
            match self.run_loop_beside(future.as_mut()).await {
                // Unstashed messages are not in the mailbox.
                None if self.task.typed.ctx.batch.len() > 0 => {}
                None => break,
                Some(Exit::Failed(failure) | Exit::Escalated(failure)) => return Err(failure),
                // There is no factory for another instance, so this one goes on.
                Some(Exit::Passivated) => self.task.typed.ctx.self_stop = None,
                Some(Exit::Killed) => self.terminate(&StopReason::Killed),
                Some(Exit::Finished) => {
                    let reason = self.task.lifecycle().self_stop_reason();
                    self.terminate(&reason);
                }
                Some(Exit::Restarted { .. }) => {
                    return Err(Failure::message(
                        "a `TestActor` has no factory, so it cannot restart",
                    ));
                }
                Some(_) => {
                    let reason = self.task.lifecycle().requested_stop_reason();
                    self.terminate(&reason);
                }
            }
        }

        future.as_mut().await;
        Ok(future.take_output().expect("the future has completed"))
    }

    /// Polls the message loop until it exits. Returns `None` if `future` has completed before, and
    /// the loop is between two handlers with an empty mailbox.
    async fn run_loop_beside(&mut self, mut future: Pin<&mut impl Future>) -> Option<Exit> {
        let cell = Arc::clone(&self.task.core.cell);
        let mut current = Some(Arc::clone(&cell) as Arc<dyn AnyActor>);
        let waker = Waker::from(Arc::clone(&self.relay));
        let relay = &self.relay;
        let mut message_loop = pin!(self.task.run_message_loop());

        poll_fn(|cx| {
            relay.0.register(cx.waker());
            let is_done = future.as_mut().poll(cx).is_ready();

            let poll = || {
                message_loop
                    .as_mut()
                    .poll(&mut task::Context::from_waker(&waker))
            };
            if let Poll::Ready(exit) = current_actor::enter(&mut current, poll) {
                return Poll::Ready(Some(exit));
            }

            let is_idle = !cell.header().stats.is_active() && cell.is_mailbox_empty();
            if is_done && is_idle {
                Poll::Ready(None)
            } else {
                Poll::Pending
            }
        })
        .await
    }

    fn terminate(&mut self, reason: &StopReason) {
        self.kill_children();
        self.task.typed.ctx.clear_instance_state();
        self.task.lifecycle().finalize(reason);
    }

    fn kill_children(&self) {
        let header = self.task.core.cell.header();
        let children = header.with_children(|children| children.in_start_order());
        for child in children.into_iter().flatten().rev() {
            child.kill();
        }
    }
}

impl<A: Actor> Drop for Unsupervised<A> {
    fn drop(&mut self) {
        self.kill_children();
    }
}
