//! Generates an uninhabited variant that uses the enum's type parameters that no message uses.

use proc_macro2::{Ident, TokenStream};
use quote::{quote, quote_spanned};
use syn::Type;

use crate::generics;
use crate::model::Actor;

/// Generates the variant if one is needed. A `match` on the enum by value can omit it.
pub(super) fn variant(actor: &Actor) -> Option<TokenStream> {
    let unused = unused_type_params(actor);
    if unused.is_empty() {
        return None;
    }

    Some(quote! {
        #[doc(hidden)]
        #[allow(dead_code, reason = "only marks unused type parameters as used")]
        __Phantom(
            !,
            ::core::marker::PhantomData<fn() -> (#(::core::marker::PhantomData<#unused>,)*)>,
        )
    })
}

/// Generates the variant's match arm, which is required when the enum is matched behind a
/// reference.
pub(super) fn arm(actor: &Actor) -> Option<TokenStream> {
    if unused_type_params(actor).is_empty() {
        return None;
    }

    let name = &actor.config.enum_name;
    Some(quote_spanned!(actor.span()=> #name::__Phantom(ref never, _) => match *never {},))
}

fn unused_type_params(actor: &Actor) -> Vec<&Ident> {
    // Ignore conditional messages, because `cfg` may remove them.
    let types: Vec<_> = actor
        .variants()
        .filter(|variant| variant.cfgs.is_empty())
        .flat_map(|variant| variant.types())
        .collect();

    // A macro in a type may ignore its arguments, so only paths count.
    let paths = generics::generic_paths(types, &actor.message_generics);
    let used: Vec<_> = paths.into_iter().cloned().map(Type::Path).collect();

    actor
        .message_generics
        .type_params()
        .map(|parameter| &parameter.ident)
        .filter(|name| !used.iter().any(|ty| generics::uses(ty, name)))
        .collect()
}
