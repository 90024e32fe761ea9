//! Generates an uninhabited variant that uses the actor's type parameters that no message uses.

use proc_macro2::{Ident, TokenStream};
use quote::{quote, quote_spanned};
use syn::Path;
use syn::visit::{self, Visit};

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
            ::core::convert::Infallible,
            ::core::marker::PhantomData<fn() -> (#(::core::marker::PhantomData<#unused>,)*)>,
        )
    })
}

/// Generates the variant's match arm, which is required when the enum is matched behind a
/// reference.
pub(super) fn arm(actor: &Actor) -> Option<TokenStream> {
    let name = &actor.config.enum_name;
    (!unused_type_params(actor).is_empty())
        .then(|| quote_spanned!(actor.span()=> #name::__Phantom(ref never, _) => match *never {},))
}

fn unused_type_params(actor: &Actor) -> Vec<&Ident> {
    let mut roots = PathRoots(Vec::new());
    // Ignore conditional messages, because `cfg` may remove them.
    for message in actor
        .messages
        .iter()
        .filter(|message| message.cfgs.is_empty())
    {
        message.types().for_each(|ty| roots.visit_type(ty));
    }

    let parameters = actor
        .generics
        .type_params()
        .map(|parameter| &parameter.ident);
    parameters.filter(|name| !roots.0.contains(name)).collect()
}

/// The first segment of each path in a type. This includes every type parameter that the type uses.
struct PathRoots<'a>(Vec<&'a Ident>);

impl<'a> Visit<'a> for PathRoots<'a> {
    fn visit_path(&mut self, path: &'a Path) {
        self.0
            .extend(path.segments.first().map(|segment| &segment.ident));
        visit::visit_path(self, path);
    }
}
