//! An actor factory for actors that are built before they are spawned.

/// Returns a factory that yields `actor` once.
///
/// Spawn it with [`RestartType::Temporary`](greenroom::supervision::RestartType::Temporary): a
/// restart would call the factory again, which panics.
pub(crate) fn once<A>(actor: A) -> impl FnMut() -> A {
    let mut actor = Some(actor);
    move || actor.take().expect("a temporary actor is never restarted")
}
