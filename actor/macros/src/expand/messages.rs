//! Generates the message enum.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};

use super::{debug, docs, phantom};
use crate::model::{Actor, Message};

/// Generates the enum with one variant per method. The fields are the arguments in order, followed
/// by the reply.
pub(super) fn expand(actor: &Actor) -> TokenStream {
    let config = &actor.config;
    let name = &config.enum_name;
    let visibility = &config.visibility;
    let generics = &actor.generics;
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
    let phantom = phantom::variant(actor);
    let serde = config.remote.is_some().then(|| super::serde::expand(actor));
    let remote = remote_message(actor);

    quote_spanned! {actor.span()=>
        #remote
        #serde
        #debug

        #[doc = #doc]
        #derive
        #visibility enum #name #generics #bounds {
            #(#variants,)*
            #phantom
        }
    }
}

/// Generates the `impl RemoteMessage`, if the actor is remote.
fn remote_message(actor: &Actor) -> Option<TokenStream> {
    let config = &actor.config;
    let name = &config.enum_name;
    let remote = config.remote.as_ref()?;

    let upgrade_from = &config.upgrade_from;
    let downgrade_to = &config.downgrade_to;
    let has_versions = !upgrade_from.is_empty() || !downgrade_to.is_empty();
    let versions = has_versions.then(|| {
        quote! {
            fn versions(versions: &mut ::greenroom::remote::Versions<Self>) {
                #(versions.upgrade_from::<#upgrade_from>();)*
                #(versions.downgrade_to::<#downgrade_to>();)*
            }
        }
    });

    let has_local = actor.messages.iter().any(|message| message.is_local);
    let is_local = has_local.then(|| {
        let arms = actor.messages.iter().map(|message| {
            let Message {
                cfgs,
                variant,
                is_local,
                ..
            } = message;
            quote!(#(#cfgs)* Self::#variant { .. } => #is_local,)
        });
        quote! {
            fn is_local(&self) -> bool {
                match *self { #(#arms)* }
            }
        }
    });

    Some(quote! {
        #[automatically_derived]
        impl ::greenroom::remote::RemoteMessage for #name {
            const NAME: &'static str = #remote;

            #versions
            #is_local
        }
    })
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
