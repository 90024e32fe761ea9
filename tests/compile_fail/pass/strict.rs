//! Generated code produces no warnings under strict lints, even for a public actor.

#![deny(warnings, missing_docs, missing_debug_implementations, unreachable_pub)]
#![deny(
    unused_qualifications,
    elided_lifetimes_in_paths,
    single_use_lifetimes,
    unused
)]
#![deny(non_camel_case_types, private_interfaces)]
#![deny(
    rust_2018_idioms,
    let_underscore_drop,
    unreachable_code,
    unused_results
)]
#![forbid(unsafe_code)]

use greenroom::prelude::*;

pub mod store {
    //! A public actor.

    use greenroom::prelude::*;

    /// An actor that stores a list of values.
    #[derive(Debug)]
    pub struct Store<T> {
        values: Vec<T>,
    }

    #[actor(pub, derive(Debug))]
    impl<T: Clone + Send + std::fmt::Debug + 'static> Store<T> {
        /// Creates an empty store.
        #[must_use]
        pub fn new() -> Self {
            Self { values: Vec::new() }
        }

        #[message]
        async fn put(&mut self, value: T) {
            self.values.push(value);
        }

        #[message(idempotent)]
        fn all(&self, limit: usize) -> Vec<T> {
            self.values.iter().take(limit).cloned().collect()
        }

        #[message]
        #[deprecated = "use `all`"]
        async fn first(&mut self, _ctx: &mut Context<Self>) -> Option<T> {
            self.values.first().cloned()
        }

        #[message]
        #[cfg(any())]
        async fn gone(&mut self, value: Missing, ctx: &mut Context<Self>) {}
    }

    impl<T: Clone + Send + std::fmt::Debug + 'static> Default for Store<T> {
        fn default() -> Self {
            Self::new()
        }
    }
}

/// An actor that has no messages and is never spawned.
#[derive(Debug)]
pub struct Silent;

#[actor(pub)]
impl Silent {
    #[started]
    async fn open(&mut self) {}
}

/// A public protocol.
#[actor(remote = "strict/player@1", derive(Debug))]
pub trait Player {
    /// Shows `text`.
    async fn notify(&mut self, text: String, ctx: &mut Context<Self>);
}

/// A protocol that has no messages, and that no actor implements.
#[actor(derive(Debug))]
pub trait Unused {}

/// A generic actor that has only the messages of a protocol.
#[derive(Debug)]
pub struct Bot<T>(pub T);

#[actor(pub, remote = "strict/bot@1", accepts(PlayerMsg), derive(Debug))]
impl<T> Bot<T> {}

#[actor]
impl<T> Player for Bot<T> {
    async fn notify(&mut self, _text: String, _ctx: &mut Context<Self>) {}
}

/// An actor whose state is not `Send`.
#[derive(Debug)]
pub struct Script(std::rc::Rc<u8>);

#[actor(pub, not_send)]
impl Script {
    #[message]
    fn value(&self, _ctx: &mut Context<Self>) -> u8 {
        *self.0
    }
}

struct Private<T>(std::marker::PhantomData<T>);

#[actor]
impl<T: Send + 'static> Private<T> {
    #[message]
    async fn never_called(&mut self) {}
}

mod cart {
    use greenroom::durable::{StepError, TaskOutcome};
    use greenroom::prelude::*;

    /// Stands for the crate, which the macro recognizes by its name.
    mod anyhow {
        pub(super) type Result<T> = std::io::Result<T>;
    }

    pub(crate) struct Cart;

    #[entity(name = "carts", state = u64)]
    impl Cart {
        #[message]
        fn pay(&self, ctx: &mut EntityContext<Self>) -> anyhow::Result<u64> {
            ctx.run().charge(5).then().charged();
            Ok(5)
        }

        #[task]
        async fn charge(&self, cents: u64) -> Result<u64, StepError> {
            Ok(cents)
        }

        #[message]
        fn charged(&self, _cents: TaskOutcome<u64>) {}
    }
}

/// Calls an entity of another module, whose attribute states no visibility.
async fn pay(carts: &DurableEntities<cart::Cart>) -> Option<u64> {
    use cart::CartCalls as _;
    carts.get("ann").pay().await.ok()
}

fn spawn(system: &System) {
    drop(system.spawn("private", || Private::<u8>(std::marker::PhantomData)));
}

fn main() {
    let _ = pay;
    spawn(&System::new("strict"));
}
