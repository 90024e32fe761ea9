//! The `#[actor]` and `#[entity]` attributes of `greenroom`, which re-exports them.
//!
//! [`actor`] parses an `impl` block (`parse`) into a model of the actor (`model`). From the model
//! it generates the message enum, the `impl Actor` and the trait of call methods (`expand`).
//! The trait of a protocol takes the same steps. The other attributes are markers that [`actor`]
//! removes from the block. Anywhere else they expand to a compile error.

#![forbid(unsafe_code)]

use proc_macro::TokenStream;

mod asked_types;
mod context_calls;
mod entity;
mod error;
mod expand;
mod generics;
mod model;
mod names;
mod parse;
mod stored_as;
mod task;

/// Generates an actor from an inherent `impl` block, or a protocol from a trait.
///
/// For `impl Counter`, it implements `Actor`, and generates the enum `CounterMsg`, with a variant
/// for each `#[message]` method. It also generates the trait `CounterCalls`, whose *call methods*
/// send those variants through a reference or a pool. Import it to use them from another module.
///
/// # Arguments
///
/// | Argument | Meaning |
/// | --- | --- |
/// | `pub`, `pub(crate)` | The visibility of the enum and the trait. Default: private. |
/// | `accepts(PlayerMsg, ..)` | The protocols that the actor implements. |
/// | `derive(Trait, ..)` | The traits to derive for the enum. |
/// | `msg = Name`, `calls = Name` | Other names for the enum and the trait. |
/// | `remote = "shop/counter@1"` | The name of the message type on the wire (feature `remote`). |
/// | `upgrade_from(Old, ..)` | Other versions of the message type that this node can receive. |
/// | `downgrade_to(Old, ..)` | Other versions of the message type that this node can send. |
/// | `untraced` | The messages get no spans, even if the system traces messages. |
/// | `not_send` | The state need not be `Send`, and the actor runs only on a dedicated thread. |
///
/// With `remote`, all arguments and replies must implement `Serialize` and `DeserializeOwned`, and
/// the names of methods and arguments are part of the wire format. `upgrade_from` and
/// `downgrade_to` require `remote`, and list the newest version first.
///
/// With `not_send`, spawn the actor with `spawn_blocking_actor` or `blocking_pool`. A generated
/// wrapper, `CounterOnThread`, implements `Actor`. In the signatures of the block, `Context<Self>`
/// stands for `Context<CounterOnThread>`.
///
/// # Messages
///
/// A `#[message]` method takes `&mut self` or `&self`, and can be async. Its arguments must be
/// owned and `Send`, except for an optional `&mut Context<Self>`. The signature determines how the
/// message is sent:
///
/// | Signature | Sent as | Result |
/// | --- | --- | --- |
/// | No return type | tell | |
/// | Returns `ActorResult`, spelled with that name | tell | An `Err` fails the actor. |
/// | Returns `Result<(), E>`, with `#[message(tell)]` | tell | An `Err` fails the actor. |
/// | Returns any other type | ask | The caller receives the value, even an `Err`. |
/// | Takes a `Reply<R>` | ask | The caller receives what is sent through the `Reply`. |
///
/// `#[message(idempotent)]` declares that handling the message twice is harmless, so that a guarded
/// reference can retry it. Its arguments must implement `Clone`.
///
/// `#[message(local)]` leaves a message of a remote actor out of the wire format, as for the
/// results of its own tasks. Peers cannot send it, and it need not be serializable. A reference to
/// a remote or sharded actor refuses it with `Unprocessable`.
///
/// # Protocols
///
/// On `trait Player`, it generates `PlayerMsg` and `PlayerCalls`, with the visibility of the trait.
/// Each method is a message. An actor implements the protocol with `#[actor] impl Player for Bot`,
/// and lists it on its own block: `#[actor(accepts(PlayerMsg))] impl Bot {}`. `ActorRef::narrow`
/// then turns its reference into an `ActorRef<PlayerMsg>`.
///
/// The actor's enum gets the variant `Player`, or `Name` with `accepts(PlayerMsg as Name)`. With
/// `accepts(local(PlayerMsg))`, all messages of the protocol are local. An actor with `not_send`
/// repeats that argument on each implementation.
///
/// # Generic actors
///
/// The enum and the trait have the parameters of the block only if a message uses one of them. The
/// macro adds the `Send` and `'static` bounds that an actor needs.
///
/// # Hooks
///
/// `#[started]`, `#[signal]`, `#[stopping]`, `#[stopped]` and `#[supervision]` mark the methods
/// that implement the corresponding hooks of `Actor`. Such a method can have any name, need not be
/// async, and can omit the arguments that it does not use.
///
/// `#[handoff]` and `#[takeover]` together implement `Actor::state_transfer`, with which a sharded
/// actor takes its state along. Their forms are `fn(&mut self) -> State` and
/// `fn(&mut self, state: State)`.
///
// This crate cannot run doctests, so the example is in a file that `tests/guides` also includes.
#[doc = include_str!("actor_example.md")]
///
/// The guide is `docs/actors/macro.md` in the repository.
#[proc_macro_attribute]
pub fn actor(arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::actor(arguments.into(), item.into()).into()
}

/// Makes a type a durable entity, whose `#[message]` methods are its handlers.
///
/// | Argument | Meaning |
/// | --- | --- |
/// | `name = "carts"` | The name under which the entities are stored. Required. |
/// | `state = Type` | The stored state. Required. |
/// | `event = Type` | The events, for which the block defines `apply`. Default: none. |
/// | `key = Type` | The type of the keys. Default: `String`. |
/// | `pub(crate)` | The visibility of the generated items. Default: `pub`. |
/// | `derive(Trait, ..)` | The traits to derive for the commands. |
///
/// For `impl Cart`, it implements `DurableEntity`, and generates the enum `CartCommand` and the
/// trait `CartCalls`, which has a method for each handler. Import it to call them from another
/// module.
///
/// A handler takes `&self` or `&mut self`, owned arguments and optionally the `EntityContext`, and
/// can be async. It returns its reply. If the return type is spelled `ActorResult`,
/// `Result<T, Failure>` or `anyhow::Result<T>`, an error fails the command instead of being the
/// reply. The guide, `docs/entities/entities.md` in the repository, has examples.
///
/// A `#[task]` method is an `async fn` that takes `&self`, owned arguments and optionally a final
/// `Task`, and returns `Result<T, StepError>`. It runs outside the mailbox and is retried.
/// `CartTasks` has a method that starts each task, and `CartOutcomes` has one for each handler with
/// an argument of the type `TaskOutcome<T>`: `ctx.run().charge(5).then().charged()`.
/// The arguments of `#[task]` are `attempt_timeout`, `max_attempts`, `backoff`, `max_concurrent`,
/// `key` and `max_per_key`. `docs/entities/tasks.md` has their meanings and defaults.
///
/// # Renames
///
/// `name` is the stored name, so keep it when you rename the type. When you rename a method, mark
/// it with `#[message(stored_as = "old")]` or `#[task(stored_as = "old")]`. Its variant of the
/// commands, and its name in the store, in logs and in metrics, then stay the same.
///
#[doc = include_str!("entity_example.md")]
#[proc_macro_attribute]
pub fn entity(arguments: TokenStream, item: TokenStream) -> TokenStream {
    entity::expand(arguments.into(), &item.into()).into()
}

/// Marks a method in an `#[actor]` block as a message handler.
///
/// Use `#[message(idempotent)]` if it is safe to handle the message more than once, and
/// `#[message(local)]` if other nodes must not send it.
#[proc_macro_attribute]
pub fn message(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::misplaced("message", &item.into()).into()
}

/// Marks the method in an `#[actor]` block that runs before each instance handles its first
/// message.
#[proc_macro_attribute]
pub fn started(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::misplaced("started", &item.into()).into()
}

/// Marks the method in an `#[actor]` block that receives signals about watched actors and children.
#[proc_macro_attribute]
pub fn signal(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::misplaced("signal", &item.into()).into()
}

/// Marks the method in an `#[actor]` block that runs before a stopping instance's children are
/// stopped, so that it can still use them.
#[proc_macro_attribute]
pub fn stopping(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::misplaced("stopping", &item.into()).into()
}

/// Marks the method in an `#[actor]` block that runs when an instance stops gracefully.
#[proc_macro_attribute]
pub fn stopped(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::misplaced("stopped", &item.into()).into()
}

/// Marks the function in an `#[actor]` block that returns the supervision strategy for the actor's
/// children.
#[proc_macro_attribute]
pub fn supervision(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand::misplaced("supervision", &item.into()).into()
}
