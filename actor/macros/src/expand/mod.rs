//! Generates code from the parsed model of an actor.

mod actor;
mod calls;
mod debug;
mod messages;
mod not_send;
mod phantom;
mod serde;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::quote;
use syn::Attribute;

use crate::error::Errors;
use crate::model::Message;
use crate::parse::{self, Arguments, BlockKind};

/// Expands `#[actor(arguments)]` on `item`.
pub(crate) fn actor(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let arguments = errors.ok_or_record(syn::parse2::<Arguments>(arguments));

    let mut block = match parse::block(item) {
        Ok(block) => block,
        Err((rest, error)) => {
            errors.push(error);
            let errors = errors.to_tokens();
            return quote!(#rest #errors);
        }
    };

    // Continue with defaults, so that invalid arguments neither hide nor cause other errors.
    let arguments = arguments.unwrap_or_default();
    let actor = parse::actor(BlockKind::Actor, arguments, &mut block, &mut errors);
    let generated = actor.map(|actor| {
        let messages = messages::expand(&actor);
        let calls = calls::expand(&actor);
        let actor_impl = actor::expand(&actor);
        let wrapper = not_send::wrapper(&actor);
        not_send::retype_contexts(&actor, &mut block);
        quote!(#messages #wrapper #actor_impl #calls)
    });

    let errors = errors.to_tokens();
    quote!(#block #generated #errors)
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
