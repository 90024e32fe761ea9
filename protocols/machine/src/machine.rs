//! [`Machine`]: what a protocol is to whoever drives it.

use std::time::Duration;

/// A protocol as state and a step.
///
/// Whoever drives it hands in what happens, with the time, and then takes out all that the machine
/// wants done. It calls [`handle_timeout`](Self::handle_timeout) once the time of
/// [`next_deadline`](Self::next_deadline) has come, and asks for that anew after each step.
///
/// # What an implementation keeps to
///
/// - Time is what it is told: a `Duration` since the beginning of the driver's clock, which never
///   goes back. Chance comes out of a generator that its constructor was given.
/// - Nothing depends on the order of a hash table, an address, or a thread.
/// - What may only be sent once something is durable can't be taken out before the driver has said
///   so: to persist is an output, and that it is done an input.
/// - It implements `Clone`, `Eq`, `Hash` and `Debug` where it can, so that a model checker can go
///   through its states; [`Timers`](crate::Timers) are equal when the same is due after the same
///   time.
///
/// # Examples
///
/// A lamp that goes out by itself:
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
///     /// Somebody presses the button.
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
/// let at = staircase.poll_timeout().unwrap();
/// staircase.handle_timeout(at);
/// assert_eq!(staircase.poll_output(), Some(Lamp::Off));
/// assert_eq!(staircase.poll_timeout(), None);
/// ```
#[doc(alias = "sans-io")]
pub trait Machine {
    /// What can happen to it: a message came, a record is durable or could not be written, somebody
    /// wants something.
    type Input;

    /// What it wants done or known: send this, persist that, an answer, an event.
    type Output;

    /// Something has happened. More can happen before somebody asks what is to be done.
    fn handle(&mut self, now: Duration, input: Self::Input);

    /// The time of [`next_deadline`](Self::next_deadline) has come. Called too early, it does
    /// nothing.
    fn handle_timeout(&mut self, now: Duration);

    /// The next thing that it wants done; `None` once there is no more, until the next step.
    fn poll_output(&mut self) -> Option<Self::Output>;

    /// When it wants to be called even if nothing happens. It may have passed.
    fn poll_timeout(&self) -> Option<Duration>;
}
