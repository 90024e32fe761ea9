//! The pages of `docs/entities`.

#[doc = include_str!("../../docs/entities/entities.md")]
mod entities_guide {}

#[doc = include_str!("../../docs/entities/events.md")]
mod events {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/entities/inbox.md")]
mod inbox {}

#[doc = include_str!("../../docs/entities/projections.md")]
mod projections {}

#[doc = include_str!("../../docs/entities/sagas.md")]
mod sagas {}

#[doc = include_str!("../../docs/entities/tasks.md")]
mod tasks {}

// The example in the API reference of `#[entity]`, whose crate cannot depend on `greenroom`.
#[doc = include_str!("../../actor/macros/src/entity_example.md")]
mod entity_attribute {}
