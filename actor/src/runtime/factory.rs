//! Factories, which create an actor's instances either immediately or asynchronously.

use std::any::Any;
use std::fmt;
use std::future::Future;

use futures::future::BoxFuture;

use crate::behavior::Actor;
use crate::failure::Failure;

/// A running async constructor. The instance is type-erased, so that the code that waits for it is
/// compiled once.
pub(super) type Construction = BoxFuture<'static, Result<Box<dyn Any + Send>, Failure>>;

/// The result of calling a factory.
pub enum Instance<A> {
    /// The new instance.
    Ready(A),
    /// A future whose output is of type `A`.
    Pending(Construction),
}

impl<A: Actor> Instance<A> {
    /// Wraps the future of an async constructor.
    pub(crate) fn pending<E: Into<Failure>>(
        future: impl Future<Output = Result<A, E>> + Send + 'static,
    ) -> Self {
        Self::Pending(Box::pin(async {
            match future.await {
                Ok(instance) => Ok(Box::new(instance) as Box<dyn Any + Send>),
                Err(error) => Err(error.into()),
            }
        }))
    }
}

impl<A> fmt::Debug for Instance<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instance").finish_non_exhaustive()
    }
}

/// A source of instances of `A`: a closure that returns `A`, an [`AsyncFactory`] or a
/// [`ValueFactory`]. Other crates cannot implement it.
///
/// Use it as the bound of a function that accepts any [`Spawn`](crate::Spawn):
///
/// ```
/// use greenroom::{Actor, Factory, Spawn};
///
/// fn bounded<A: Actor, F: Factory<A>>(spawn: Spawn<'_, A, F>) -> Spawn<'_, A, F> {
///     spawn.mailbox(|mailbox| mailbox.capacity(64))
/// }
/// ```
// `Instance` is not exported, which seals this trait.
pub trait Factory<A>: Send + 'static {
    /// Whether the first instance exists already, so that `create` runs no user code.
    #[doc(hidden)]
    const IS_VALUE: bool = false;

    /// Creates an instance, or starts to.
    #[doc(hidden)]
    fn create(&mut self) -> Instance<A>;
}

/// A [`Factory`] that can create more than one instance, which a restart requires. Other crates
/// cannot implement it.
#[diagnostic::on_unimplemented(
    message = "an actor that was spawned from a value cannot be restarted",
    note = "use `spawn` with a closure that creates each instance"
)]
pub trait ReusableFactory<A>: Factory<A> + SealedReusable<A> {}

#[diagnostic::do_not_recommend]
impl<A, F: SealedReusable<A>> ReusableFactory<A> for F {}

/// Seals [`ReusableFactory`]. Not exported.
pub trait SealedReusable<A>: Factory<A> {}

impl<A, F: FnMut() -> A + Send + 'static> SealedReusable<A> for F {}

impl<A, F: FnMut() -> A + Send + 'static> Factory<A> for F {
    fn create(&mut self) -> Instance<A> {
        Instance::Ready(self())
    }
}

/// The factory type of the [`Spawn`](crate::Spawn) builder that
/// [`System::spawn_async`](crate::System::spawn_async) returns.
#[derive(Debug)]
pub struct AsyncFactory<F>(pub(crate) F);

impl<A, E, F, Fut> Factory<A> for AsyncFactory<F>
where
    A: Actor,
    E: Into<Failure>,
    F: FnOnce() -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<A, E>> + Send + 'static,
{
    fn create(&mut self) -> Instance<A> {
        Instance::pending(self.0.clone()())
    }
}

impl<A, F> SealedReusable<A> for AsyncFactory<F> where Self: Factory<A> {}

/// The factory type of the [`Spawn`](crate::Spawn) builder that
/// [`System::spawn_value`](crate::System::spawn_value) returns.
#[derive(Debug)]
pub struct ValueFactory<A>(pub(crate) Option<A>);

impl<A: Actor> Factory<A> for ValueFactory<A> {
    const IS_VALUE: bool = true;

    fn create(&mut self) -> Instance<A> {
        match self.0.take() {
            Some(instance) => Instance::Ready(instance),
            None => {
                let failure = Failure::message(
                    "cannot reactivate an actor that was spawned from a value; do not passivate \
                     it, or use `spawn` with a closure that creates each instance",
                );
                Instance::pending(std::future::ready(Err(failure)))
            }
        }
    }
}

/// A factory whose closure returns either kind of [`Instance`], for pools and keyed actors.
pub(crate) struct InstanceFn<F>(pub(crate) F);

impl<A, F: FnMut() -> Instance<A> + Send + 'static> Factory<A> for InstanceFn<F> {
    fn create(&mut self) -> Instance<A> {
        self.0()
    }
}

impl<A, F> SealedReusable<A> for InstanceFn<F> where Self: Factory<A> {}
