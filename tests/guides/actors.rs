//! The pages of `docs/actors`.

#[doc = include_str!("../../docs/actors/context.md")]
mod context {}

#[doc = include_str!("../../docs/actors/first_actor.md")]
mod first_actor {}

#[doc = include_str!("../../docs/actors/guarded.md")]
mod guarded {}

#[doc = include_str!("../../docs/actors/macro.md")]
mod macro_guide {}

#[doc = include_str!("../../docs/actors/messages.md")]
mod messages {}

#[doc = include_str!("../../docs/actors/observing.md")]
mod observing {}

#[doc = include_str!("../../docs/actors/pools.md")]
mod pools {}

#[doc = include_str!("../../docs/actors/recipes.md")]
mod recipes {}

#[doc = include_str!("../../docs/actors/remote.md")]
mod remote {}

#[doc = include_str!("../../docs/actors/shutdown.md")]
mod shutdown {}

#[doc = include_str!("../../docs/actors/supervision.md")]
mod supervision {}

#[doc = include_str!("../../docs/actors/testing.md")]
mod testing {}

// The example in the API reference of `#[actor]`, whose crate cannot depend on `greenroom`.
#[doc = include_str!("../../actor/macros/src/actor_example.md")]
mod actor_attribute {}
