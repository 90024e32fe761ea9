//! [`Distant`]: the port behind a reference to an actor of another node.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;

use super::abroad::Abroad;
use super::outbox::Outgoing;
use crate::codec::CodecError;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Attachment, Envelope, Refusal, Refused, Ticket};
use crate::refs::{Deliver, Subject, Undelivered, Watcher, WatcherId};
use crate::remote::line::Line;
use crate::remote::link::happens::Happens;
use crate::remote::messages::message::Message;
use crate::remote::messages::scope::{Body, Scope};
use crate::remote::wire::{Beside, Head, Held, Packed, Parcel, Stop};

/// The way to an actor of another node.
pub(in crate::remote) struct Distant {
    line: Arc<Line>,
    actor: Arc<Abroad>,
    /// Whether messages outlast a connection.
    is_reliable: bool,
}

impl Distant {
    pub(in crate::remote) fn new(line: &Arc<Line>, actor: Arc<Abroad>) -> Self {
        Self {
            line: Arc::clone(line),
            actor,
            is_reliable: false,
        }
    }

    /// Writes a message for which a place is reserved.
    fn write<M: Message>(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        let attachment = envelope.attachment.as_ref();
        let (body, scope) = self.scope(attachment).write(&envelope.message);
        match self.send(body, &scope, attachment) {
            Ok(()) => Ok(()),
            Err(why) => Err(Refused { envelope, why }.into()),
        }
    }

    /// Creates the scope in which a message is encoded.
    fn scope(&self, attachment: Option<&Arc<dyn Attachment>>) -> Box<Scope> {
        let mut scope = Scope::new(&self.line);
        scope.attachment = attachment.cloned();
        // One that came from another node was sent in a span of that.
        let trace = attachment.and_then(|it| it.trace());
        let traces = self.line.terms.traces.as_ref();
        let trace = trace.or_else(|| traces?.current());
        scope.held.extend(trace.map(Held::Trace));
        scope
    }

    /// Sends an encoded message, or releases its reservation if encoding failed.
    fn send(
        &self,
        body: Result<Body, CodecError>,
        scope: &Scope,
        attachment: Option<&Arc<dyn Attachment>>,
    ) -> Result<(), Refusal> {
        let body = match body {
            Ok(body) => body,
            Err(error) => {
                tracing::error!(target = %self.path(), %error, "a message can't be written");
                self.line.unwrite(&scope.held, None);
                self.actor.release(&mut Ticket::Granted);
                return Err(Refusal::Policy);
            }
        };
        self.line.leave(&scope.held);
        let beside = attachment.map(|it| Beside::new(&**it, scope.asked, self.environment()));
        let message = Outgoing {
            packed: Packed {
                beside,
                body: &body,
            },
            held: &scope.held,
            is_kept: self.is_reliable,
        };
        let announce = || self.line.tell(Happens::Written(Arc::clone(&self.actor)));
        if let Some(Err(unsent)) = self.actor.write(&message, announce) {
            self.line.lose_unsent(unsent);
        }
        Ok(())
    }

    /// Asks its node to end it.
    fn end(&self, how: Stop) {
        if self.actor.is_ended() {
            return;
        }
        // What is written after this does not get there before it.
        self.actor.seal();
        let head = Head::Stop(self.actor.handle, how);
        self.line.send(Parcel::new(head, Bytes::new()));
    }
}

impl Drop for Distant {
    fn drop(&mut self) {
        self.line.let_go(&self.actor);
    }
}

impl<M: Message> Deliver<M> for Distant {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        match self.actor.reserve() {
            Ok(()) => self.write(envelope),
            Err(why) => Err(Refused { envelope, why }.into()),
        }
    }

    fn poll_reserve(&self, ticket: &mut Ticket, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.actor.poll_reserve(ticket, cx)
    }

    fn push_reserved(
        &self,
        ticket: &mut Ticket,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        if *ticket != Ticket::Granted {
            return self.push(envelope);
        }
        *ticket = Ticket::Idle;
        self.write(envelope)
    }

    fn release(&self, ticket: &mut Ticket) {
        self.actor.release(ticket);
    }

    fn reliable(&self) -> Option<Arc<dyn Deliver<M>>> {
        self.line.met.lock().count(&self.actor);
        let mut reliable = Self::new(&self.line, Arc::clone(&self.actor));
        reliable.is_reliable = true;
        Some(Arc::new(reliable))
    }

    fn is_distant(&self) -> bool {
        true
    }
}

impl Subject for Distant {
    fn id(&self) -> ActorId {
        self.actor.id
    }

    fn owner(&self) -> ActorId {
        self.actor.id
    }

    fn actor(self: Arc<Self>) -> Arc<dyn Subject> {
        self
    }

    fn path(&self) -> ActorPath {
        self.actor.path.clone()
    }

    fn environment(&self) -> &Arc<Environment> {
        &self.line.environment
    }

    fn stop(self: Arc<Self>) {
        self.end(Stop::Orderly);
    }

    fn kill(self: Arc<Self>) {
        self.end(Stop::Kill);
    }

    fn is_stopped(&self) -> bool {
        self.actor.is_ended()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    /// Whether a message would have to wait: more is not known here.
    fn fullness(&self) -> f64 {
        let reserved = self.actor.reserve();
        if reserved.is_ok() {
            self.actor.release(&mut Ticket::Granted);
        }
        f64::from(u8::from(reserved.is_err()))
    }

    fn watch(&self, watcher: Watcher) {
        self.actor.watch(watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.actor.unwatch(watcher);
    }

    fn is_borrowed(&self) -> bool {
        true
    }

    // Who waits for whom is not known beyond a node.
    fn waits_for(&self, _other: Arc<dyn Subject>) {}

    fn waiting(&self) -> Vec<Arc<dyn Subject>> {
        Vec::new()
    }

    fn waited_for(&self, _address: usize) {}
}
