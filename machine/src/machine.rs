//! The interface between a sans-I/O protocol and its driver.
//!
//! # Design
//!
//! A timeout is a separate method, `handle_timeout`, rather than an input. A driver can therefore
//! run any state machine without knowing how to construct its inputs.

use std::time::Duration;

/// A protocol implemented as a deterministic, sans-I/O state machine.
///
/// The driver passes each input to [`handle`](Self::handle) with the current time, and then drains
/// [`poll_output`](Self::poll_output) and executes the outputs. After each step it calls
/// [`poll_timeout`](Self::poll_timeout) again, and it calls
/// [`handle_timeout`](Self::handle_timeout) when that deadline is reached.
///
/// # Requirements for implementations
///
/// - Take the time only from the `now` parameter, a monotonic `Duration` since the origin of the
///   driver's clock. Take randomness only from a generator passed to the constructor.
/// - Do not depend on hash table iteration order, memory addresses or threads.
/// - Hold back a message that depends on durable state until the driver confirms the write. The
///   write request is an output, and its completion is an input.
/// - Implement `Clone`, `Eq`, `Hash` and `Debug` where possible, so that a model checker can
///   explore the state space. [`Timers`](crate::Timers) compare by remaining time for this purpose.
///
/// # Examples
///
/// A staircase light that switches itself off after 90 seconds:
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_machine::{Machine, Timers};
///
/// #[derive(Debug, PartialEq)]
/// enum Lamp { On, Off }
///
/// struct Staircase { timers: Timers<()>, lamp: Option<Lamp> }
///
/// impl Machine for Staircase {
///     /// A press of the button.
///     type Input = ();
///     type Output = Lamp;
///
///     fn handle(&mut self, now: Duration, (): ()) {
///         self.timers.set((), now + Duration::from_secs(90));
///         self.lamp = Some(Lamp::On);
///     }
///
///     fn handle_timeout(&mut self, now: Duration) {
///         if self.timers.pop_expired(now).is_some() {
///             self.lamp = Some(Lamp::Off);
///         }
///     }
///
///     fn poll_output(&mut self) -> Option<Lamp> {
///         self.lamp.take()
///     }
///
///     fn poll_timeout(&self) -> Option<Duration> {
///         self.timers.next_deadline()
///     }
/// }
///
/// let mut staircase = Staircase { timers: Timers::new(), lamp: None };
/// staircase.handle(Duration::ZERO, ());
/// assert_eq!(staircase.poll_output(), Some(Lamp::On));
///
/// let deadline = staircase.poll_timeout().unwrap();
/// staircase.handle_timeout(deadline);
/// assert_eq!(staircase.poll_output(), Some(Lamp::Off));
/// assert_eq!(staircase.poll_timeout(), None);
/// ```
#[doc(alias = "sans-io")]
pub trait Machine {
    /// The input type, such as a received message, a completed or failed write, or a client
    /// request.
    type Input;

    /// The output type, such as a message to send, a record to persist, a response or an event.
    type Output;

    /// Processes `input` at time `now`. The driver may pass in several inputs before polling for
    /// output.
    fn handle(&mut self, now: Duration, input: Self::Input);

    /// Processes the deadlines that have expired by `now`. Does nothing if called before the
    /// deadline returned by [`poll_timeout`](Self::poll_timeout).
    fn handle_timeout(&mut self, now: Duration);

    /// Returns the next output, or `None` if there is none until the next input or timeout.
    fn poll_output(&mut self) -> Option<Self::Output>;

    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) should next be called, if
    /// any. The deadline may already have passed.
    fn poll_timeout(&self) -> Option<Duration>;
}
