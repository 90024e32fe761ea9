//! Reserved message names, and the mapping from method names to variant names.

use proc_macro2::Ident;
use syn::ext::IdentExt;

#[cfg(test)]
mod tests;

/// The names of existing and planned methods of `ActorRef` and `GuardedRef`.
///
/// An inherent method shadows a trait method, so a call method of the same name could not be
/// called. A method of another trait in scope would make the call ambiguous. A test checks this
/// list against the sources of `ActorRef`, `GuardedRef` and `Target`.
pub(crate) const RESERVED: &[&str] = &[
    // Inherent methods of `ActorRef` and `GuardedRef`
    "adapt",
    "ask",
    "ask_retryable",
    "for_version",
    "guarded",
    "id",
    "is_stopped",
    "kill",
    "mailbox_utilization",
    "path",
    "reliable",
    "service",
    "sink",
    "stop",
    "tell",
    "terminated",
    "try_tell",
    // `Target`
    "call_ask",
    "call_tell",
    // Traits in the standard prelude that references implement
    "clone",
    "eq",
    "into",
    "ne",
    "to_owned",
    "try_into",
];

/// More methods of `ActorRef`. The handlers of an entity can have these names.
pub(crate) const RESERVED_FOR_ACTORS: &[&str] = &["narrow", "restart_instance"];

/// Returns whether a call of the message `method` with `arguments` arguments could compile as a
/// call of a method of `Pool`, which would shadow it.
///
/// The other methods that only a pool has are not reserved. They are natural names for messages,
/// and awaiting such a message on a pool does not compile.
pub(crate) fn is_shadowed_by_pool(method: &Ident, arguments: usize) -> bool {
    method.unraw() == "resize" && arguments == 1
}

/// Returns the variant name for `method`: `get_all` becomes `GetAll`.
///
/// # Errors
///
/// Fails if the result is not a valid identifier, as for `_`, `_1` and `self_`.
pub(crate) fn variant(method: &Ident) -> syn::Result<Ident> {
    let snake_case = method.unraw().to_string();
    let name: String = snake_case.split('_').map(capitalize).collect();

    if syn::parse_str::<Ident>(&name).is_err() {
        let text = format!("cannot derive a variant name from `{method}`: rename the method");
        return Err(syn::Error::new(method.span(), text));
    }

    Ok(Ident::new(&name, method.span()))
}

fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    match chars.next() {
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}
