//! `stored_as`: the argument of `#[message]` and `#[task]` that keeps the former name of a method.

use proc_macro2::{Ident, TokenStream};
use quote::{ToTokens, quote};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::{ImplItem, ItemImpl, LitStr, Meta, Token};

use crate::error::Errors;
use crate::model::Actor;
use crate::names;

pub(crate) struct Rename {
    method: Ident,
    stored: Ident,
}

/// Removes `stored_as` from the attributes in `block`, because actors do not have it.
pub(crate) fn take_arguments(block: &mut ItemImpl, errors: &mut Errors) -> Vec<Rename> {
    let mut renames = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(method) = item else { continue };

        for attribute in &mut method.attrs {
            let parser = Punctuated::<Meta, Token![,]>::parse_terminated;
            if let Meta::List(list) = &mut attribute.meta
                && let Some(name) = list.path.segments.last()
                && (name.ident == "message" || name.ident == "task")
                && let Ok(mut arguments) = list.parse_args_with(parser).map(Vec::from_iter)
                && let Some(index) = arguments.iter().position(is_stored_as)
            {
                let stored = errors.ok_or_record(parse(&arguments.remove(index)));
                let method = method.sig.ident.clone();
                renames.extend(stored.map(|stored| Rename { method, stored }));
                list.tokens = quote!(#(#arguments),*);
            }
        }
    }

    renames
}

fn is_stored_as(argument: &Meta) -> bool {
    argument.path().is_ident("stored_as")
}

fn parse(argument: &Meta) -> syn::Result<Ident> {
    let usage = "expected the former name of the method: `stored_as = \"expire\"`";

    argument
        .require_name_value()
        .and_then(|pair| syn::parse2::<LitStr>(pair.value.to_token_stream()))
        .and_then(|text| text.parse_with(Ident::parse_any))
        .map_err(|_| syn::Error::new_spanned(argument, usage))
}

/// Gives each renamed method the variant of its former name.
pub(crate) fn apply(renames: Vec<Rename>, actor: &mut Actor, errors: &mut Errors) {
    for Rename { method, stored } in renames {
        if let Some(message) = actor
            .messages
            .iter_mut()
            .find(|message| message.method == method)
            && let Some(variant) = errors.ok_or_record(names::variant(&stored))
        {
            message.variant = variant;
            message.stored_as = Some(stored);
        }
    }

    let mut variants = Vec::new();
    actor.messages.retain(|message| {
        // Methods with `cfg` attributes may exclude each other.
        let is_duplicate = message.cfgs.is_empty() && variants.contains(&message.variant);
        if is_duplicate {
            let name = message.stored_name();
            let text = format!("two methods are stored as `{name}`: give the newer another name");
            errors.push_spanned(&message.method, text);
        }

        variants.push(message.variant.clone());
        !is_duplicate
    });
}

/// Generates the constant that lists the stored names of the handlers.
pub(crate) fn handler_list(actor: &Actor) -> TokenStream {
    let names = actor.messages.iter().map(|message| {
        let cfgs = &message.cfgs;
        let name = message.stored_name();
        quote!(#(#cfgs)* #name)
    });

    quote!(const HANDLERS: &'static [&'static str] = &[#(#names),*];)
}
