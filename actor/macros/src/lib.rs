//! The `#[actor]` and `#[entity]` attributes of `greenroom`, which re-exports them.
//!
//! [`actor`] parses an `impl` block (`parse`) into a model of the actor (`model`). From the model
//! it generates the message enum, the `impl Actor` and the trait of call methods (`expand`).
//! The other attributes are markers that [`actor`] removes from the block. Anywhere else they
//! expand to a compile error.

#![forbid(unsafe_code)]

use proc_macro::TokenStream;

mod context_calls;
mod entity;
mod error;
mod expand;
mod model;
mod names;
mod parse;
mod stored_as;
mod task;

// The links are relative to the page of `greenroom`, because this crate cannot name its items.
#[doc = include_str!("../../../docs/actors/macro.md")]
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
/// reply. The guide of the `durable` module has examples.
///
/// A `#[task]` method is an `async fn` that takes `&self`, owned arguments and optionally a final
/// `Task`, and returns `Result<T, StepError>`. It runs outside the mailbox and is retried.
/// `CartTasks` has a method that starts each task, and `CartOutcomes` has one for each handler with
/// an argument of the type `Result<T, TaskError>`: `ctx.run("payment").charge(5).then().charged()`.
/// The [guide](../durable/index.html#tasks) lists the arguments of `#[task]`.
///
/// # Renames
///
/// `name` is the stored name, so keep it when you rename the type. When you rename a method, mark
/// it with `#[message(stored_as = "old")]` or `#[task(stored_as = "old")]`. Its variant of the
/// commands, and its name in the store, in logs and in metrics, then stay the same.
#[proc_macro_attribute]
pub fn entity(arguments: TokenStream, item: TokenStream) -> TokenStream {
    entity::expand(arguments.into(), &item.into()).into()
}

/// Marks a method in an `#[actor]` block as a message handler.
///
/// Use `#[message(idempotent)]` if it is safe to handle the message more than once.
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
