//! Tells the context of an actor from that of an entity.

use syn::{FnArg, Ident, ImplItemFn, Type, parse_quote};

use super::types;
use crate::error::Errors;

/// The attribute of the `impl` block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockKind {
    Actor,
    Entity,
}

/// Reports a context of the wrong kind, and corrects its type. Otherwise the compiler would advise
/// making the entity an actor, or the reverse.
pub(super) fn check(method: &mut ImplItemFn, kind: BlockKind, errors: &mut Errors) {
    for input in &mut method.sig.inputs {
        let FnArg::Typed(input) = input else { continue };

        let (ty, is_reference) = match types::ungroup(&input.ty) {
            Type::Reference(reference) => (&*reference.elem, true),
            ty => (ty, false),
        };
        let Some(name) = types::name_if_generic_over_self(ty).map(Ident::to_string) else {
            continue;
        };

        let (text, expected) = match (kind, name.as_str(), is_reference) {
            (BlockKind::Actor, "EntityContext", _) => (
                "the context of an actor is `&mut Context<Self>`: change this type, or use \
                 `#[entity]` for stored state",
                parse_quote!(&mut ::greenroom::Context<Self>),
            ),
            (BlockKind::Entity, "Context", _) | (BlockKind::Entity, "EntityContext", false) => (
                "the context of an entity is `&mut EntityContext<Self>`: change this type",
                parse_quote!(&mut ::greenroom::durable::EntityContext<Self>),
            ),
            _ => continue,
        };

        let found = std::mem::replace(&mut *input.ty, expected);
        errors.push_spanned(found, text);
    }
}
