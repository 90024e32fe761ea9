//! Generates the wrapper that implements `Actor` for a type with `#[actor(not_send)]`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::visit_mut::{self, VisitMut};
use syn::{ImplItem, ItemImpl, Type};

use super::messages::type_to_string;
use crate::model::Actor;
use crate::parse::types;

/// Generates the wrapper and the conversion to it, if the actor needs one.
pub(super) fn wrapper(actor: &Actor) -> Option<TokenStream> {
    let name = actor.config.wrapper_name.as_ref()?;
    let visibility = &actor.config.visibility;
    let self_type = &actor.self_type;
    let generics = &actor.generics;
    let (parameters, arguments, bounds) = generics.split_for_impl();

    let label = name.to_string();
    let doc = format!(
        "The actor that keeps a `{}` on its dedicated thread.",
        type_to_string(self_type)
    );

    Some(quote_spanned! {actor.span()=>
        #[doc = #doc]
        #visibility struct #name #generics (::greenroom::ThreadBound<#self_type>) #bounds;

        #[automatically_derived]
        impl #parameters ::greenroom::BlockingActor for #self_type #bounds {
            type Actor = #name #arguments;

            fn into_actor(self) -> #name #arguments {
                #name(::greenroom::ThreadBound::new(self))
            }
        }

        #[automatically_derived]
        impl #parameters ::core::fmt::Debug for #name #arguments #bounds {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                f.debug_struct(#label).finish_non_exhaustive()
            }
        }
    })
}

/// Returns the type that implements `Actor`.
pub(super) fn implementor(actor: &Actor) -> TokenStream {
    let (_, arguments, _) = actor.generics.split_for_impl();
    match &actor.config.wrapper_name {
        Some(name) => quote!(#name #arguments),
        None => actor.self_type.to_token_stream(),
    }
}

/// Returns the path that leads from the `impl Actor` to the methods of the block.
pub(super) fn owner(actor: &Actor) -> TokenStream {
    let self_type = &actor.self_type;
    match actor.config.wrapper_name {
        Some(_) => quote_spanned!(actor.span()=> <#self_type>),
        None => quote_spanned!(actor.span()=> Self),
    }
}

/// Returns the receiver for the methods of the block.
pub(super) fn receiver(actor: &Actor) -> TokenStream {
    match actor.config.wrapper_name {
        Some(_) => quote_spanned!(actor.span()=> self.0.get_mut()),
        None => quote_spanned!(actor.span()=> self),
    }
}

/// Returns the body of an async method of the `impl Actor`, whose future must be `Send`.
pub(super) fn body(actor: &Actor, body: TokenStream) -> TokenStream {
    match actor.config.wrapper_name {
        Some(_) => quote_spanned! {actor.span()=>
            ::greenroom::ThreadBound::future(async move { #body }).await
        },
        None => body,
    }
}

/// Makes `Context<Self>` in the signatures of `block` mean the context of the wrapper, if there is
/// one. Only an `Actor` has a context.
pub(super) fn retype_contexts(actor: &Actor, block: &mut ItemImpl) {
    if actor.config.wrapper_name.is_none() {
        return;
    }

    let mut visitor = RetypeContext(Type::Verbatim(implementor(actor)));
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item {
            visitor.visit_signature_mut(&mut method.sig);
        }
    }
}

/// A visitor that replaces the `Self` of each `Context<Self>` with the given type.
pub(super) struct RetypeContext(pub(super) Type);

impl VisitMut for RetypeContext {
    fn visit_type_mut(&mut self, ty: &mut Type) {
        if types::is_context_by_value(ty) {
            types::replace_self(ty, &self.0);
        } else {
            visit_mut::visit_type_mut(self, ty);
        }
    }
}
