//! Generates the message enum.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};

use super::{debug, docs, phantom, remote};
use crate::model::{AcceptedProtocol, Actor, Message};

/// Generates the enum with one variant per method and per protocol. The fields of the former are
/// the arguments in order, followed by the reply.
pub(super) fn expand(actor: &Actor) -> TokenStream {
    let config = &actor.config;
    let name = &config.enum_name;
    let visibility = &config.visibility;
    let generics = &actor.message_generics;
    let bounds = &generics.where_clause;
    let doc = format!(
        "The message type of `{}`.",
        type_to_string(&actor.self_type)
    );

    let (replaced, derive): (Vec<_>, Vec<_>) = config
        .derive
        .iter()
        .partition(|derived| debug::replaces(actor, derived));
    let debug = (!replaced.is_empty()).then(|| debug::expand(actor));
    let derive = (!derive.is_empty()).then(|| quote!(#[derive(#(#derive),*)]));

    let variants = actor.messages.iter().map(|message| variant(actor, message));
    let protocols = actor.protocols.iter().map(protocol_variant);
    let phantom = phantom::variant(actor);
    let remote = remote::expand(actor);

    quote_spanned! {actor.span()=>
        #remote
        #debug

        #[doc = #doc]
        #derive
        #visibility enum #name #generics #bounds {
            #(#variants,)*
            #(#protocols,)*
            #phantom
        }
    }
}

/// Returns the type of the enum, with its generic arguments.
pub(super) fn enum_type(actor: &Actor) -> TokenStream {
    let name = &actor.config.enum_name;
    let (_, arguments, _) = actor.message_generics.split_for_impl();
    quote!(#name #arguments)
}

fn protocol_variant(protocol: &AcceptedProtocol) -> TokenStream {
    let variant = &protocol.variant;
    let accepted = &protocol.message.ty;
    let doc = format!("A `{}`.", type_to_string(accepted));
    quote!(#[doc = #doc] #variant(#accepted))
}

fn variant(actor: &Actor, message: &Message) -> TokenStream {
    let Message { cfgs, variant, .. } = message;
    let docs = docs(message, &default_doc(actor, message));

    let arguments = message.arguments().map(|argument| &argument.ty);
    let reply = message
        .reply_type()
        .map(|reply_type| quote!(::greenroom::Reply<#reply_type>));
    let fields: Vec<_> = arguments.map(|ty| quote!(#ty)).chain(reply).collect();
    let fields = (!fields.is_empty()).then(|| quote!((#(#fields),*)));

    quote!(#(#docs)* #(#cfgs)* #variant #fields)
}

/// Returns the doc comment for a message whose method has none.
pub(super) fn default_doc(actor: &Actor, message: &Message) -> String {
    format!(
        "Handled by `{}::{}`.",
        type_to_string(&actor.self_type),
        message.method
    )
}

/// Formats `ty` without the spaces that `quote` puts between tokens.
pub(super) fn type_to_string(ty: &syn::Type) -> String {
    quote!(#ty).to_string().replace(' ', "").replace(',', ", ")
}
