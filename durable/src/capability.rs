//! [`Capability`]: a part of an entity type that stored work refers to.

use serde::{Deserialize, Serialize};

/// A part of an entity type that a later release can lack. It is stored in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Capability {
    /// With the stored name of its method.
    Handler(String),
    /// With the stored name of its method.
    Task(String),
    /// A definition of a saga. `label` names it and its steps.
    Definition { fingerprint: u32, label: String },
}

/// Returns whether `#[entity]` derives `variant` from the name `method`.
pub(crate) fn is_variant_of(variant: &str, method: &str) -> bool {
    let letters = method.split('_').flat_map(|word| {
        let mut rest = word.chars();
        let initial = rest.next().into_iter().flat_map(char::to_uppercase);
        initial.chain(rest)
    });
    letters.eq(variant.chars())
}
