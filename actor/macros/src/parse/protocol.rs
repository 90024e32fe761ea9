//! Parses the trait of a protocol, and its implementations.

use proc_macro2::{Ident, Span};
use syn::parse_quote;
use syn::{ImplItem, ImplItemFn, ItemImpl, ItemTrait, TraitItem, TraitItemFn, Type, Visibility};

use super::attributes::{self, MessageOptions, Role};
use super::{Arguments, duplicates, message, types};
use crate::error::Errors;
use crate::generics::{self, StateAccess};
use crate::model::{Actor, Message};

const HOOK_OUTSIDE_ACTOR: &str =
    "a protocol has only messages: move this hook to the actor's own `#[actor]` block";

/// Builds the model of a protocol from `definition`, and removes the macro's attributes from it.
///
/// Returns `None` if an error affects the whole protocol.
pub(crate) fn definition(
    mut arguments: Arguments,
    definition: &mut ItemTrait,
    errors: &mut Errors,
) -> Option<Actor> {
    check_definition_arguments(&arguments, errors);
    arguments.visibility = definition.vis.clone();

    let mut messages = Vec::new();
    for item in &mut definition.items {
        match item {
            TraitItem::Fn(method) => messages.extend(parse_method(method, errors)),
            other => {
                let text = "a protocol has only methods, each of which is a message: use a \
                            generic parameter or another trait for this item";
                errors.push_spanned(other, text);
            }
        }
    }
    duplicates::remove_messages(&mut messages, errors);

    let name = &definition.ident;
    let self_type: Type = parse_quote!(#name);
    let generics = super::generics(&definition.generics, &self_type, errors)?;
    let mut protocol = Actor {
        config: super::resolve_config(arguments, &self_type, errors)?,
        self_type,
        message_generics: Default::default(),
        generics: generics.clone(),
        messages,
        protocols: Vec::new(),
        hooks: Vec::new(),
    };

    let mut bounded = generics;
    super::require_sendable_messages(&protocol, &mut bounded);
    protocol.message_generics = bounded.clone();
    protocol.generics = bounded;

    super::check_remote_is_plain(&mut protocol, errors);
    Some(protocol)
}

fn check_definition_arguments(arguments: &Arguments, errors: &mut Errors) {
    if !matches!(arguments.visibility, Visibility::Inherited) {
        let text = "the generated items have the visibility of the trait: remove this argument";
        errors.push_spanned(&arguments.visibility, text);
    }

    if !arguments.accepts.is_empty() || arguments.is_untraced || arguments.is_not_send {
        let text = "`accepts`, `untraced` and `not_send` describe an actor: move them to the \
                    actors that implement this protocol";
        errors.push(syn::Error::new(Span::call_site(), text));
    }
}

fn parse_method(method: &mut TraitItemFn, errors: &mut Errors) -> Option<Message> {
    let options = match attributes::take_role(&mut method.attrs, errors) {
        Some(Role::Message(options)) => options,
        None => MessageOptions::default(),
        Some(Role::Hook(_)) => {
            errors.push_spanned(&method.sig.ident, HOOK_OUTSIDE_ACTOR);
            return None;
        }
    };

    let TraitItemFn { attrs, sig, .. } = &*method;
    let handler: ImplItemFn = parse_quote!(#(#attrs)* #sig {});
    let message = message::parse(&handler, options, &parse_quote!(Self), errors)?;
    message::check_actor_call(&message, errors);
    method.attrs.push(attributes::allow_pass_by_value());

    let self_name = Ident::new("Self", Span::call_site());
    if let Some(ty) = message.types().find(|ty| generics::uses(ty, &self_name)) {
        let text = "a message of a protocol cannot mention `Self`, because all of its actors \
                    share one message type";
        errors.push_spanned(ty, text);
        return None;
    }

    Some(message)
}

/// Checks an `impl Protocol for Actor`, and adds the bounds that it implies.
pub(crate) fn implementation(arguments: &Arguments, block: &mut ItemImpl, errors: &mut Errors) {
    if arguments.describes_messages() {
        let text = "the only argument for the implementation of a protocol is `not_send`: move \
                    the others to the trait, or to the actor's own `#[actor]` block";
        errors.push(syn::Error::new(Span::call_site(), text));
    }

    for item in &mut block.items {
        let ImplItem::Fn(method) = item else { continue };

        let text = match attributes::take_role(&mut method.attrs, errors) {
            Some(Role::Hook(_)) => HOOK_OUTSIDE_ACTOR,
            Some(Role::Message(_)) => "the trait declares the messages: remove `#[message]` here",
            None => continue,
        };
        errors.push_spanned(&method.sig.ident, text);
    }

    let access = if arguments.is_not_send {
        StateAccess::OneThread
    } else {
        StateAccess::Moved
    };
    let protocol = block
        .trait_
        .as_ref()
        .and_then(|(path, _)| path.segments.last());
    let message_types = protocol.map(types::type_arguments).unwrap_or_default();
    generics::require_sendable(&mut block.generics, message_types);
    generics::require_of_state(&mut block.generics, &block.self_ty, access);
}
