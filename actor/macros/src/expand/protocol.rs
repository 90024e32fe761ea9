//! Generates the code of protocols: traits whose messages several actors accept.
//!
//! # Design
//!
//! A mailbox stores its messages unboxed, so an actor's enum has a variant for each protocol that
//! it accepts. A macro sees only its own item, which is why the actor's block lists them. It lists
//! the enums and not the traits, because the compiler cannot tell the associated types of two
//! foreign traits apart when it checks the conversions for overlap.
//!
//! The trait does not require its futures to be `Send`, so that a `not_send` actor can implement
//! it. The `impl Actor` knows the concrete futures, and checks them like those of its own handlers.

use proc_macro2::{Ident, TokenStream};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::visit_mut::VisitMut;
use syn::{ImplItem, ItemImpl, ItemTrait, TraitItem, Type, parse_quote};

use super::actor::{Callee, describe_arms, message_arm};
use super::not_send::RetypeContext;
use super::{calls, messages};
use crate::error::Errors;
use crate::model::Actor;
use crate::parse::types::{self, ReplaceSelf};
use crate::parse::{self, Arguments};

/// Expands the trait of a protocol.
pub(super) fn definition(
    arguments: Arguments,
    mut definition: ItemTrait,
    errors: &mut Errors,
) -> TokenStream {
    let protocol = parse::protocol::definition(arguments, &mut definition, errors);
    bind_contexts(&mut definition);

    let generated = protocol.map(|protocol| {
        definition.items.push(acceptance_check(&protocol));

        let messages = messages::expand(&protocol);
        let dispatch = dispatch(&protocol);
        let calls = calls::expand(&protocol, calls::Receivers::Accepting);
        quote!(#messages #dispatch #calls)
    });

    quote! {
        #[allow(async_fn_in_trait, reason = "each actor checks that its own futures are `Send`")]
        #definition
        #generated
    }
}

/// Returns the type whose `Context` a handler receives. It is `Self`, except with `not_send`.
fn context_owner() -> RetypeContext {
    RetypeContext(parse_quote!(<Self as ::greenroom::BlockingActor>::Actor))
}

/// Restricts a protocol that takes contexts to actors.
///
/// A bound on each such method would keep the compiler from seeing that the context of a generic
/// actor is a `Context<Self>`.
fn bind_contexts(definition: &mut ItemTrait) {
    let mut takes_context = false;
    for item in &mut definition.items {
        let TraitItem::Fn(method) = item else {
            continue;
        };

        let signature = &mut method.sig;
        takes_context |= parse::typed_inputs(signature).any(|input| types::is_context(&input.ty));
        context_owner().visit_signature_mut(signature);
    }

    if takes_context {
        definition
            .supertraits
            .push(parse_quote!(::greenroom::BlockingActor));
    }
}

/// Generates the method through which an implementation checks that its actor lists the protocol.
/// Its name appears in the error for a trait that is no protocol.
fn acceptance_check(protocol: &Actor) -> TraitItem {
    let message_type = messages::enum_type(protocol);
    let bounds = protocol
        .generics
        .where_clause
        .iter()
        .flat_map(|clause| &clause.predicates);

    parse_quote! {
        #[doc(hidden)]
        #[allow(dead_code, reason = "only its bounds matter")]
        fn __declared_with_actor_attribute()
        where
            Self: ::greenroom::BlockingActor,
            <<Self as ::greenroom::BlockingActor>::Actor as ::greenroom::Actor>::Msg:
                ::greenroom::Accepts<#message_type>,
            #(#bounds,)*
        {
        }
    }
}

/// Generates the methods of the enum to which the `impl Actor` of each actor delegates.
fn dispatch(protocol: &Actor) -> TokenStream {
    let span = protocol.span();
    let message_type = messages::enum_type(protocol);
    let (parameters, arguments, bounds) = protocol.generics.split_for_impl();
    let name = &protocol.self_type;

    // Prefixed with `_` because the protocol may have no message that uses them.
    let state = Ident::new("_state", span);
    let context = Ident::new("_context", span);
    let callee = Callee {
        owner: quote_spanned!(span=> <__A as #name #arguments>),
        receiver: quote!(#state),
    };
    let arms = protocol
        .messages
        .iter()
        .map(|message| message_arm(protocol, message, &callee, &context));
    let names = describe_arms(protocol);

    quote_spanned! {span=>
        #[allow(dead_code, reason = "a program may only send the messages of a protocol")]
        #[allow(deprecated, reason = "generated code also dispatches to deprecated methods")]
        impl #parameters #message_type #bounds {
            #[doc(hidden)]
            pub async fn __dispatch<__A: #name #arguments + ::greenroom::BlockingActor>(
                self,
                #state: &mut __A,
                #context: &mut ::greenroom::Context<__A::Actor>,
            ) -> ::greenroom::ActorResult {
                match self { #(#arms)* }
            }

            #[doc(hidden)]
            pub fn __describe(&self) -> &'static str {
                match *self { #names }
            }
        }
    }
}

/// Returns whether `block` implements a trait that can be a protocol.
pub(super) fn is_implementation(block: &ItemImpl) -> bool {
    let name = block
        .trait_
        .as_ref()
        .and_then(|(path, _)| path.segments.last());
    name.is_some_and(|name| name.ident != "Actor")
}

/// Expands an `impl Protocol for Actor`.
pub(super) fn implementation(
    arguments: &Arguments,
    mut block: ItemImpl,
    errors: &mut Errors,
) -> TokenStream {
    parse::protocol::implementation(arguments, &mut block, errors);

    if arguments.is_not_send {
        for item in &mut block.items {
            if let ImplItem::Fn(method) = item {
                context_owner().visit_signature_mut(&mut method.sig);
            }
        }
    }

    let self_type: &Type = &block.self_ty;
    let protocol = block.trait_.as_ref().map(|(path, _)| path);
    let mut generics = block.generics.clone();
    ReplaceSelf(self_type).visit_generics_mut(&mut generics);
    let (parameters, _, bounds) = generics.split_for_impl();

    let check = quote_spanned! {protocol.span()=>
        <#self_type as #protocol>::__declared_with_actor_attribute()
    };

    quote! {
        #block

        #[allow(dead_code, reason = "only a check")]
        const _: () = {
            fn check #parameters () #bounds {
                #check;
            }
        };
    }
}

/// Generates the conversions between an actor's enum and those of its protocols.
pub(super) fn conversions(actor: &Actor) -> TokenStream {
    let message_type = messages::enum_type(actor);
    let (parameters, _, bounds) = actor.message_generics.split_for_impl();

    let conversions = actor.protocols.iter().map(|protocol| {
        let variant = &protocol.variant;
        let accepted = &protocol.message.ty;

        quote_spanned! {actor.span()=>
            #[automatically_derived]
            impl #parameters ::greenroom::Accepts<#accepted> for #message_type #bounds {
                #[inline]
                fn wrap(message: #accepted) -> Self {
                    Self::#variant(message)
                }

                #[allow(unreachable_patterns, reason = "this may be the only variant")]
                fn into_inner(self) -> ::core::option::Option<#accepted> {
                    match self {
                        Self::#variant(message) => ::core::option::Option::Some(message),
                        _ => ::core::option::Option::None,
                    }
                }
            }
        }
    });

    quote!(#(#conversions)*)
}
