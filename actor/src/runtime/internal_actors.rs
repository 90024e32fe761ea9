//! Tells the actors that Greenroom runs for itself from those of the user.
//!
//! # Design
//!
//! The libraries spawn their actors as a user does, and under the same root. The module that
//! defines an actor's type decides, so that no place that spawns one has to mark it.

/// The modules whose actors do Greenroom's own work. The other actor types of the libraries, such
/// as an entity, a probe or the supervisor of a pool, stand for something of the user.
const INTERNAL_MODULES: [&str; 4] = [
    "greenroom_actor::remote::",
    "greenroom_cluster::",
    "greenroom_durable::saga::",
    "greenroom_protocols::",
];

/// Returns whether the actors of the type with the name `actor_type` are Greenroom's own.
pub(super) fn is_internal(actor_type: &str) -> bool {
    INTERNAL_MODULES
        .iter()
        .any(|module| actor_type.starts_with(module))
}
