//! Generates the `*Calls` trait, which has one call method per message.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::Token;
use syn::spanned::Spanned;

use super::{docs, messages};
use crate::model::{Actor, Message};

/// The targets that have the call methods.
#[derive(Clone, Copy)]
pub(super) enum Receivers {
    /// Those whose message type is the enum.
    Exact,
    /// Also those whose message type accepts the enum, which is that of a protocol.
    Accepting,
}

/// Generates the trait and its blanket implementation for every `Target` of the message enum.
pub(super) fn expand(actor: &Actor, receivers: Receivers) -> TokenStream {
    let span = actor.span();
    let config = &actor.config;
    let visibility = &config.visibility;
    let calls = &config.trait_name;
    let name = &config.enum_name;
    let generics = &actor.message_generics;
    let (_, arguments, bounds) = generics.split_for_impl();

    let doc = format!("Methods that send a [`{name}`] to an actor reference or a pool.");
    let methods = actor
        .messages
        .iter()
        .map(|message| method(actor, message, receivers));

    let message_type = messages::enum_type(actor);
    let supertrait = match receivers {
        Receivers::Exact => quote_spanned!(span=> ::greenroom::Target<Msg = #message_type>),
        Receivers::Accepting => {
            quote_spanned!(span=> ::greenroom::Target<Msg: ::greenroom::Accepts<#message_type>>)
        }
    };

    let target = unused_type_param(actor);
    let mut with_target = generics.clone();
    let parameter = syn::parse_quote!(#target: #supertrait + ?::core::marker::Sized);
    with_target.params.push(parameter);
    let (parameters, _, _) = with_target.split_for_impl();

    quote_spanned! {span=>
        #[doc = #doc]
        #[allow(dead_code, reason = "a message may be sent without its call method")]
        #visibility trait #calls #generics: #supertrait #bounds {
            #(#methods)*
        }

        #[automatically_derived]
        impl #parameters #calls #arguments for #target #bounds {}
    }
}

fn method(actor: &Actor, message: &Message, receivers: Receivers) -> TokenStream {
    let span = error_span(message).resolved_at(actor.span());
    let Message {
        cfgs,
        deprecated,
        method,
        ..
    } = message;

    let docs = docs(message, &messages::default_doc(actor, message));
    let names: Vec<_> = message.arguments().map(|argument| &argument.name).collect();
    let types: Vec<_> = message.arguments().map(|argument| &argument.ty).collect();
    let constructor = message_constructor(actor, message, &names, receivers);

    let (call, output) = match message.reply_type() {
        Some(reply_type) => (
            quote!(call_ask),
            quote_spanned!(span=> Self::Ask<'_, (#(#types,)*), #reply_type>),
        ),
        None => (
            quote!(call_tell),
            quote_spanned!(span=> Self::Tell<'_, (#(#types,)*)>),
        ),
    };

    quote_spanned! {span=>
        #(#docs)*
        #(#cfgs)*
        #deprecated
        fn #method(&self #(, #names: #types)*) -> #output {
            ::greenroom::Target::#call(self, (#(#names,)*), #constructor)
        }
    }
}

/// Returns the span for errors such as a missing `Send`: the message's type if it has only one,
/// otherwise the method name.
fn error_span(message: &Message) -> Span {
    let mut types = message.types();
    match (types.next(), types.next()) {
        (Some(only), None) => only.span(),
        _ => message.method.span(),
    }
}

/// Generates the closure that builds the message from the call's arguments. It clones the arguments
/// of an idempotent message. Otherwise it moves them, so they cannot be sent twice.
fn message_constructor(
    actor: &Actor,
    message: &Message,
    names: &[&Ident],
    receivers: Receivers,
) -> TokenStream {
    let span = actor.span();
    let name = &actor.config.enum_name;
    let variant = &message.variant;
    let reply = message.reply_type().map(|_| Ident::new("reply", span));
    let comma = reply.as_ref().map(|_| Token![,](span));

    let source;
    let mut fields: Vec<TokenStream>;
    if message.idempotent {
        source = quote_spanned!(span=> arguments.as_ref()?);
        fields = message
            .arguments()
            .map(|argument| {
                let type_span = argument.ty.span();
                let name = &argument.name;
                quote_spanned!(type_span.resolved_at(span)=> ::core::clone::Clone::clone(#name))
            })
            .collect();
    } else {
        source = quote_spanned!(span=> arguments.take()?);
        fields = names.iter().map(|name| quote!(#name)).collect();
    }

    fields.extend(reply.iter().map(|reply| quote!(#reply)));
    let fields = (!fields.is_empty()).then(|| quote!((#(#fields),*)));

    let mut built = quote_spanned!(span=> #name::#variant #fields);
    if let Receivers::Accepting = receivers {
        let message_type = messages::enum_type(actor);
        built = quote_spanned!(span=> ::greenroom::Accepts::<#message_type>::wrap(#built));
    }

    quote_spanned! {span=>
        |arguments #comma #reply| {
            let (#(#names,)*) = #source;
            ::core::option::Option::Some(#built)
        }
    }
}

/// Returns a name for the target's type parameter that does not collide with the actor's generics.
fn unused_type_param(actor: &Actor) -> Ident {
    let generics = &actor.generics;
    let is_taken = |name: &Ident| {
        generics
            .type_params()
            .any(|parameter| parameter.ident == *name)
            || generics
                .const_params()
                .any(|parameter| parameter.ident == *name)
    };

    let mut name = format_ident!("T");
    while is_taken(&name) {
        name = format_ident!("{name}T");
    }

    name
}
