//! Implements `RemoteMessage` for the messages of a remote actor or protocol.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::Type;
use syn::spanned::Spanned;

use super::serde::{self, checked};
use crate::model::{AcceptedProtocol, Actor, Message};

/// Generates the implementations of `RemoteMessage` and the serde traits, if the actor is remote.
pub(super) fn expand(actor: &Actor) -> Option<TokenStream> {
    let name = &actor.config.enum_name;
    let remote = actor.config.remote.as_ref()?;

    let check = check(actor);
    let narrowings = narrowings(actor);
    let versions = versions(actor);
    let is_local = is_local(actor);
    let serde = serde::expand(actor);

    Some(quote! {
        const _: () = {
            #check

            #[automatically_derived]
            impl ::greenroom::remote::RemoteMessage for #name {
                const NAME: &'static str = #remote;

                #narrowings
                #versions
                #is_local
            }

            #serde
        };
    })
}

/// Generates the constant that reports each type that cannot be sent. See [`checked`].
fn check(actor: &Actor) -> TokenStream {
    let messages = actor.messages.iter().filter(|message| !message.is_local);
    let values = messages.flat_map(|message| {
        let cfgs = &message.cfgs;
        message.types().map(move |ty| {
            let span = ty.span().resolved_at(actor.span());
            quote_spanned! {span=>
                #(#cfgs)*
                let () = <#ty as ::greenroom::remote::RemoteValue>::CHECK;
            }
        })
    });

    let protocols = remote_protocols(actor);

    quote! {
        #[allow(dead_code, reason = "there may be no type to check")]
        const __IS_SERIALIZABLE: bool = {
            #(#values)*
            #(let _ = <#protocols as ::greenroom::remote::RemoteMessage>::NAME;)*
            true
        };
    }
}

/// Returns the message types of the protocols that other nodes may use.
fn remote_protocols(actor: &Actor) -> impl Iterator<Item = &Type> {
    actor
        .protocols
        .iter()
        .filter(|protocol| !protocol.is_local)
        .map(|protocol| &*protocol.message.ty)
}

fn narrowings(actor: &Actor) -> Option<TokenStream> {
    let protocols: Vec<_> = remote_protocols(actor).map(checked).collect();

    (!protocols.is_empty()).then(|| {
        quote! {
            const NARROWINGS: &'static [::greenroom::remote::Narrowing] =
                &[#(::greenroom::remote::narrow_any::<Self, #protocols>),*];
        }
    })
}

fn versions(actor: &Actor) -> Option<TokenStream> {
    let upgrade_from = &actor.config.upgrade_from;
    let downgrade_to = &actor.config.downgrade_to;
    let protocols = remote_protocols(actor).map(checked);

    let body = quote! {
        #(versions.upgrade_from::<#upgrade_from>();)*
        #(versions.downgrade_to::<#downgrade_to>();)*
        #(versions.accept_protocol::<#protocols>();)*
    };

    (!body.is_empty())
        .then(|| quote!(fn versions(versions: &mut ::greenroom::remote::Versions<Self>) { #body }))
}

fn is_local(actor: &Actor) -> Option<TokenStream> {
    let has_local = actor.messages.iter().any(|message| message.is_local);
    if !has_local && actor.protocols.is_empty() {
        return None;
    }

    let own = actor.messages.iter().map(|message| {
        let Message {
            cfgs,
            variant,
            is_local,
            ..
        } = message;
        quote!(#(#cfgs)* Self::#variant { .. } => #is_local,)
    });
    let accepted = actor.protocols.iter().map(|protocol| {
        let AcceptedProtocol {
            variant,
            message,
            is_local,
        } = protocol;
        if *is_local {
            return quote!(Self::#variant(_) => true,);
        }

        let accepted = checked(&message.ty);
        quote! {
            Self::#variant(ref message) =>
                <#accepted as ::greenroom::remote::RemoteMessage>::is_local(message),
        }
    });

    Some(quote! {
        fn is_local(&self) -> bool {
            match *self { #(#own)* #(#accepted)* }
        }
    })
}
