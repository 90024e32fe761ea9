//! Generates code from the parsed model of an actor.

mod actor;
mod calls;
mod debug;
mod messages;
mod not_send;
mod phantom;
mod protocol;
mod remote;
mod serde;
#[cfg(test)]
mod tests;
mod visibility;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Item};

use crate::error::Errors;
use crate::model::Message;
use crate::parse::{self, Arguments, BlockKind};

/// Expands `#[actor(arguments)]` on `item`.
pub(crate) fn actor(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    // Continue with defaults, so that invalid arguments neither hide nor cause other errors.
    let arguments = errors.ok_or_record(syn::parse2::<Arguments>(arguments));
    let arguments = arguments.unwrap_or_default();

    let expanded = match syn::parse2(item.clone()) {
        Ok(Item::Trait(definition)) => protocol::definition(arguments, definition, &mut errors),
        Ok(Item::Impl(block)) if protocol::is_implementation(&block) => {
            protocol::implementation(&arguments, block, &mut errors)
        }
        _ => actor_block(arguments, item, &mut errors),
    };

    let errors = errors.to_tokens();
    quote!(#expanded #errors)
}

/// Expands the actor's own, inherent `impl` block.
fn actor_block(arguments: Arguments, item: TokenStream, errors: &mut Errors) -> TokenStream {
    let mut block = match parse::block(item) {
        Ok(block) => block,
        Err((rest, error)) => {
            errors.push(error);
            return rest;
        }
    };

    let actor = parse::actor(BlockKind::Actor, arguments, &mut block, errors);
    let generated = actor.map(|actor| {
        let visibility_check = visibility::check(&actor);
        let messages = messages::expand(&actor);
        let conversions = protocol::conversions(&actor);
        let calls = calls::expand(&actor, calls::Receivers::Exact);
        let actor_impl = actor::expand(&actor);
        let wrapper = not_send::wrapper(&actor);
        not_send::retype_contexts(&actor, &mut block);
        quote!(#visibility_check #messages #conversions #wrapper #actor_impl #calls)
    });

    quote!(#block #generated)
}

/// Returns `item` unchanged, plus an error stating that `attribute` is only valid inside an
/// `#[actor]` block.
pub(crate) fn misplaced(attribute: &str, item: &TokenStream) -> TokenStream {
    let message = format!(
        "`#[{attribute}]` can only be used on a method in an `#[actor]` block: \
         `#[actor] impl Counter {{ .. }}`"
    );
    let error = syn::Error::new(proc_macro2::Span::call_site(), message).to_compile_error();
    quote!(#error #item)
}

/// Returns the method's doc attributes, or `default_doc` if it has none.
fn docs(message: &Message, default_doc: &str) -> Vec<Attribute> {
    if message.docs.is_empty() {
        return vec![syn::parse_quote!(#[doc = #default_doc])];
    }

    message.docs.clone()
}
