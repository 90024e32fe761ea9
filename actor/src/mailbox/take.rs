//! The consumer's side: taking messages, sleeping, being woken, closing.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

use super::batch::Batch;
use super::custody::Custody;
use super::envelope::Envelope;
use super::marks::{Marks, Notice};
use super::queue::Queue;
use super::state::{Mailbox, State};

/// The most messages taken at one visit: enough that the lock and the wake-up cost nothing for
/// each message, few enough that capacity still bounds how far a sender gets ahead.
const BATCH_MAX: usize = 256;

/// What a visit found.
#[derive(Debug)]
pub(crate) enum Taken<M> {
    /// One message.
    Message(Envelope<M>),
    /// Messages, in the batch.
    Messages,
    /// A message that waited too long; the caller must bury it, and look again.
    Shed(Envelope<M>),
    /// A notice whose turn has come.
    Notice(Notice<M>),
    /// Nothing at the moment.
    Nothing,
    /// Nothing, and nothing will come: it is closed.
    Drained,
}

impl<M> Mailbox<M> {
    /// Takes what is next; messages go into custody, until they are begun.
    pub(crate) fn take(&self, batch: &mut Batch<M>, custody: &Custody) -> Taken<M> {
        debug_assert_eq!(batch.ready, 0, "what was taken is handled first");
        let (taken, granted) = {
            let mut state = self.state.lock();
            (state.take(batch, custody), state.grant())
        };
        granted.wake();
        taken
    }

    /// Takes a message that is alone, and goes to sleep in the same step: the next one wakes the
    /// consumer, also while it is at work on this one. If it comes to the end of it without having
    /// waited for anything, it may rest at once.
    ///
    /// So a consumer that is woken for one message at a time comes here once for each.
    #[inline(always)]
    pub(crate) fn take_only(
        &self,
        batch: &Batch<M>,
        custody: &Custody,
        cx: &Context<'_>,
    ) -> Option<Envelope<M>> {
        // First: as soon as the lock is free, a push may have to wake it.
        self.register(cx);
        self.state.lock().take_only(batch, custody)
    }

    /// Takes what is next, or goes to sleep until there is something. Gives back the memory of a
    /// burst before it does.
    pub(crate) fn poll_take(
        &self,
        batch: &mut Batch<M>,
        custody: &Custody,
        cx: &mut Context<'_>,
    ) -> Poll<Taken<M>> {
        debug_assert_eq!(batch.ready, 0, "what was taken is handled first");
        let (taken, granted) = {
            let mut state = self.state.lock();
            let taken = state.take(batch, custody);
            if matches!(taken, Taken::Nothing) {
                state.sleep(batch);
                self.register(cx);
                return Poll::Pending;
            }
            (taken, state.grant())
        };
        granted.wake();
        Poll::Ready(taken)
    }

    /// Goes to sleep until there is something to take. False when there never will be: it is empty
    /// and closed.
    pub(crate) fn poll_needed(&self, cx: &Context<'_>) -> Poll<bool> {
        self.register(cx);
        let mut state = self.state.lock();
        if state.queue.len() > 0 || state.marks.is_some() {
            return Poll::Ready(true);
        }
        if state.admission.closed {
            return Poll::Ready(false);
        }
        state.admission.asleep = true;
        Poll::Pending
    }

    /// Lets `wake_consumer` reach the consumer while it waits for something else.
    #[inline]
    pub(crate) fn register(&self, cx: &Context<'_>) {
        register(&self.consumer, cx);
    }

    /// Wakes the consumer for something that is not in the queue.
    pub(crate) fn wake_consumer(&self) {
        self.state.lock().admission.asleep = false;
        if let Some(consumer) = self.consumer.get() {
            consumer.wake_by_ref();
        }
    }

    /// Leaves a notice behind what is queued now.
    pub(crate) fn notify(&self, notice: Notice<M>) {
        {
            let mut state = self.state.lock();
            let queued = state.queue.queued();
            state
                .marks
                .get_or_insert_with(|| Box::new(Marks::new()))
                .place(queued, notice);
        }
        self.wake_consumer();
    }

    /// Takes no more messages from now on; what is queued stays. Those who wait are told.
    pub(crate) fn close(&self) {
        let dismissed = self.state.lock().admission.close();
        dismissed.wake();
        self.wake_consumer();
    }

    /// Takes the next message out of a closed mailbox, to be buried.
    pub(crate) fn drain_one(&self) -> Option<Envelope<M>> {
        self.state.lock().queue.pop()
    }

    /// Lets the consumer have all that it holds and that counted as queued until now; says how many
    /// messages that is. They are not handled any more: whoever is told the number counts them.
    pub(crate) fn let_go(&self) -> usize {
        match &mut self.state.lock().queue {
            Queue::Fifo { held, left, .. } => {
                *left += *held as u64;
                std::mem::take(held)
            }
            Queue::Lanes(_) => 0,
        }
    }

    /// The notices that nobody will take any more, to be buried.
    pub(crate) fn take_notices(&self) -> impl Iterator<Item = Notice<M>> + use<M> {
        let marks = self.state.lock().marks.take();
        match marks {
            Some(marks) => *marks,
            None => Marks::new(),
        }
    }
}

impl<M> State<M> {
    /// What leaves the queue is in custody before the lock is free, so that who looks on never
    /// takes it to be handled.
    fn take(&mut self, batch: &mut Batch<M>, custody: &Custody) -> Taken<M> {
        let taken = self.find(batch);
        custody.take(match taken {
            Taken::Message(_) => 1,
            _ => batch.ready,
        });
        taken
    }

    fn find(&mut self, batch: &mut Batch<M>) -> Taken<M> {
        if let Some(notice) = self.due_notice() {
            return Taken::Notice(notice);
        }
        let allowance = match (&self.marks, &self.queue) {
            (Some(marks), Queue::Fifo { left, .. }) => marks.allowance(*left),
            _ => usize::MAX,
        };
        let most = if self.admission.takes_one {
            1
        } else {
            (self.admission.capacity as usize)
                .min(BATCH_MAX)
                .min(allowance)
        };
        match &mut self.queue {
            Queue::Fifo {
                first,
                messages,
                held,
                left,
            } => {
                if self.admission.takes_one || (*held == 0 && messages.is_empty()) {
                    // With `DropOldest` the others stay where a newer message can displace them.
                    if let Some(oldest) = first.take().or_else(|| messages.pop_front()) {
                        *left += 1;
                        return Taken::Message(oldest);
                    }
                } else if *held == 0 {
                    if let Some(oldest) = first.take() {
                        messages.push_front(oldest);
                    }
                    std::mem::swap(messages, &mut batch.messages);
                    *held = batch.messages.len();
                }
                batch.ready = most.min(*held);
                *held -= batch.ready;
                *left += batch.ready as u64;
            }
            Queue::Lanes(lanes) => {
                // A notice may come due within what is taken, so it is one at a time then.
                let most = if self.marks.is_some() { 1 } else { most };
                if lanes.index.sheds() {
                    match lanes.pop_in_time() {
                        Some(Ok(envelope)) => return Taken::Message(envelope),
                        Some(Err(envelope)) => return Taken::Shed(envelope),
                        None => {}
                    }
                }
                for _ in 0..most {
                    let Some(envelope) = lanes.pop() else { break };
                    batch.messages.push_back(envelope);
                }
                batch.ready = batch.messages.len();
            }
        }
        match (batch.ready > 0, self.admission.closed) {
            (true, _) => Taken::Messages,
            (false, false) => Taken::Nothing,
            (false, true) => Taken::Drained,
        }
    }

    /// Takes a message that is alone, and goes to sleep, where there is nothing else to see to.
    #[inline(always)]
    fn take_only(&mut self, batch: &Batch<M>, custody: &Custody) -> Option<Envelope<M>> {
        let Queue::Fifo {
            first,
            messages,
            held: 0,
            left,
        } = &mut self.queue
        else {
            return None;
        };
        let gave_back = messages.capacity() == 0 && batch.messages.capacity() == 0;
        if !gave_back
            || self.admission.waiters.is_some()
            || self.marks.is_some()
            || self.admission.closed
        {
            return None;
        }
        let only = first.take()?;
        *left += 1;
        custody.take(1);
        self.admission.asleep = true;
        Some(only)
    }

    fn due_notice(&mut self) -> Option<Notice<M>> {
        let marks = self.marks.as_mut()?;
        let notice = match &self.queue {
            Queue::Fifo { left, .. } => marks.due(&[*left]),
            Queue::Lanes(lanes) => marks.due(&lanes.index.left()),
        };
        if marks.is_empty() {
            self.marks = None;
        }
        notice
    }

    fn sleep(&mut self, batch: &mut Batch<M>) {
        if let Queue::Fifo { messages, .. } = &mut self.queue {
            give_back(messages);
        }
        give_back(&mut batch.messages);
        self.admission.asleep = true;
    }
}

/// Gives back the memory of a queue that has run empty; an actor at rest owns none.
#[inline]
fn give_back<M>(emptied: &mut VecDeque<Envelope<M>>) {
    if emptied.capacity() > 0 {
        *emptied = VecDeque::new();
    }
}

/// A free function, so that `OnceLock`'s initialization is not instantiated per message type.
#[inline]
fn register(consumer: &OnceLock<Waker>, cx: &Context<'_>) {
    let consumer = consumer.get_or_init(|| cx.waker().clone());
    debug_assert_eq!(
        consumer.data(),
        cx.waker().data(),
        "the consumer is one task all its life"
    );
}
