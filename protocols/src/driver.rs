//! [`Driver`]: runs a protocol machine as an actor.

#[cfg(doc)]
use std::convert::Infallible;
use std::fmt;
use std::future::{Future, ready};
use std::time::Duration;

use greenroom::{Actor, ActorResult, Context, Failure, Reply, Signal};
use greenroom_machine::Machine;
use tokio::time::Instant;

/// What is around a machine, and carries out what it wants done: sends, persists, tells.
pub trait Host: Sized + Send + 'static {
    /// The machine.
    type Machine: Machine<Input: Send, Output: Send> + Send + 'static;

    /// What it is told besides what happens to the machine; [`Infallible`] for nothing.
    type Message: Send + 'static;

    /// The actor begins, before anything happens to the machine.
    ///
    /// # Errors
    ///
    /// If it can't begin, which is a failure of the actor.
    fn started(
        &mut self,
        ctx: &mut Context<Driver<Self>>,
    ) -> impl Future<Output = ActorResult> + Send {
        let _ = ctx;
        ready(Ok(()))
    }

    /// It is told something; what it makes of that happens to the machine.
    ///
    /// # Errors
    ///
    /// If the machine can't go on, which is a failure of the actor.
    fn handle_message(
        &mut self,
        message: Self::Message,
        machine: &Self::Machine,
        ctx: &mut Context<Driver<Self>>,
    ) -> impl Future<Output = Result<Option<<Self::Machine as Machine>::Input>, Failure>> + Send
    {
        let _ = (message, machine, ctx);
        ready(Ok(None))
    }

    /// The actor is told something besides its messages: who ends that the context watches, and
    /// more.
    ///
    /// # Errors
    ///
    /// As of [`Actor::signal`].
    fn signal(
        &mut self,
        signal: Signal,
        ctx: &mut Context<Driver<Self>>,
    ) -> impl Future<Output = ActorResult> + Send {
        let _ = (signal, ctx);
        ready(Ok(()))
    }

    /// Carries out something. The machine waits for it: what takes longer is a task of the context,
    /// and its result an input.
    ///
    /// # Errors
    ///
    /// If the machine can't go on without it, which is a failure of the actor.
    fn handle_output(
        &mut self,
        output: <Self::Machine as Machine>::Output,
        ctx: &mut Context<Driver<Self>>,
    ) -> impl Future<Output = ActorResult> + Send;

    /// Observes the state of `machine` before its pending outputs are handled. Default: does
    /// nothing.
    fn before_outputs(&mut self, machine: &Self::Machine) {
        let _ = machine;
    }
}

/// Looks at a machine, and is told the time of its clock.
pub type QueryFn<M> = Box<dyn FnOnce(&M, Duration) + Send>;

/// What a [`Driver`] is told.
pub enum DriverMsg<H: Host> {
    /// Something happens to the machine.
    Input(<H::Machine as Machine>::Input),
    /// Something for the host.
    Host(H::Message),
    /// Somebody wants to know something of it; [`look`](Self::look) makes this.
    Query(QueryFn<H::Machine>),
    /// The machine's next deadline has come.
    Timeout,
    /// All that had come is handled: what the machine wants done is done now.
    Flush,
}

impl<H: Host> DriverMsg<H> {
    /// Asks for something that the machine knows, which is told the time of the machine's clock.
    pub fn query<R: Send + 'static>(
        query: impl FnOnce(&H::Machine, Duration) -> R + Send + 'static,
    ) -> impl FnOnce(Reply<R>) -> Self {
        move |reply| {
            Self::Query(Box::new(move |machine, now| {
                reply.send(query(machine, now))
            }))
        }
    }
}

/// An actor that runs a [`Machine`]: one mailbox for all that happens to it, its deadlines
/// included, and a [`Host`] that carries out what it wants done.
///
/// Nothing but the machine decides. So it is not to be started again in place, where what is under
/// way for the instance before would be taken for its own: spawn it as
/// [`RestartType::Temporary`](greenroom::supervision::RestartType).
///
/// ```
/// use std::time::Duration;
///
/// use greenroom::prelude::*;
/// use greenroom::supervision::RestartType;
/// use greenroom::testkit;
/// use greenroom_machine::Machine;
/// use greenroom_protocols::{DriverMsg, Driver, Host};
///
/// /// Goes out by itself.
/// #[derive(Default)]
/// struct Lamp { until: Option<Duration> }
///
/// impl Machine for Lamp {
///     type Input = ();
///     type Output = ();
///
///     fn handle(&mut self, now: Duration, (): ()) {
///         self.until = Some(now + Duration::from_secs(90));
///     }
///     fn handle_timeout(&mut self, _now: Duration) { self.until = None; }
///     fn poll_output(&mut self) -> Option<()> { None }
///     fn poll_timeout(&self) -> Option<Duration> { self.until }
/// }
///
/// struct Staircase;
///
/// impl Host for Staircase {
///     type Machine = Lamp;
///     type Message = std::convert::Infallible;
///     async fn handle_output(&mut self, (): (), _: &mut Context<Driver<Self>>) -> ActorResult {
///         Ok(())
///     }
/// }
///
/// testkit::run(7, async |system| {
///     let lamp = system.spawn("lamp", || Driver::new(Lamp::default(), Staircase));
///     let lamp = lamp.restart(RestartType::Temporary).await.unwrap();
///     lamp.tell(DriverMsg::Input(())).await.unwrap();
///     let is_on = || lamp.ask(DriverMsg::query(|lamp: &Lamp, _| lamp.until.is_some()));
///     assert!(is_on().await.unwrap());
///     tokio::time::sleep(Duration::from_secs(91)).await;
///     assert!(!is_on().await.unwrap());
/// });
/// ```
pub struct Driver<H: Host> {
    machine: H::Machine,
    host: H,
    started_at: Instant,
    /// For when a timer is set: not later than the next deadline.
    timer_deadline: Option<Duration>,
    /// Whether a [`DriverMsg::Settle`] is on its way.
    flush_pending: bool,
}

impl<H: Host> Driver<H> {
    /// A driver of this machine. Its clock begins now.
    pub fn new(machine: H::Machine, host: H) -> Self {
        Self::with_start_time(Instant::now(), machine, host)
    }

    /// A driver of this machine, whose clock began then.
    pub(crate) const fn with_start_time(started_at: Instant, machine: H::Machine, host: H) -> Self {
        Self {
            machine,
            host,
            started_at,
            timer_deadline: None,
            flush_pending: false,
        }
    }

    /// Does what the machine wants done, and sees to it that it is woken.
    async fn flush(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.host.before_outputs(&self.machine);
        while let Some(output) = self.machine.poll_output() {
            self.host.handle_output(output, ctx).await?;
        }
        // One that is set too early only looks again: deadlines are put off at each message.
        if let Some(deadline) = self.machine.poll_timeout()
            && self.timer_deadline.is_none_or(|armed| deadline < armed)
        {
            self.timer_deadline = Some(deadline);
            let delay = deadline.saturating_sub(self.started_at.elapsed());
            ctx.set_timer("timeout", delay, DriverMsg::Timeout)?;
        }
        Ok(())
    }
}

impl<H: Host> fmt::Debug for Driver<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver")
            .field("timer_deadline", &self.timer_deadline)
            .finish_non_exhaustive()
    }
}

impl<H: Host> fmt::Debug for DriverMsg<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Input(_) => "Input",
            Self::Host(_) => "Host",
            Self::Query(_) => "Look",
            Self::Timeout => "Due",
            Self::Flush => "Settle",
        })
    }
}

impl<H: Host> Actor for Driver<H> {
    type Msg = DriverMsg<H>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.host.started(ctx).await?;
        self.flush(ctx).await
    }

    async fn handle(&mut self, message: DriverMsg<H>, ctx: &mut Context<Self>) -> ActorResult {
        let now = self.started_at.elapsed();
        match message {
            DriverMsg::Input(input) => self.machine.handle(now, input),
            DriverMsg::Host(message) => {
                let input = self
                    .host
                    .handle_message(message, &self.machine, ctx)
                    .await?;
                if let Some(input) = input {
                    self.machine.handle(now, input);
                }
            }
            DriverMsg::Query(query) => {
                query(&self.machine, now);
                return Ok(());
            }
            DriverMsg::Timeout => self.timer_deadline = None,
            DriverMsg::Flush => {
                self.flush_pending = false;
                return self.flush(ctx).await;
            }
        }
        if self
            .machine
            .poll_timeout()
            .is_some_and(|deadline| deadline <= now)
        {
            self.machine.handle_timeout(now);
        }
        // Behind what others have told by now, so that what comes together goes out together.
        self.flush_pending = self.flush_pending || ctx.myself().try_tell(DriverMsg::Flush).is_ok();
        match self.flush_pending {
            true => Ok(()),
            false => self.flush(ctx).await,
        }
    }

    async fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) -> ActorResult {
        self.host.signal(signal, ctx).await
    }
}
