//! Parses the user's tokens into the model, and records errors with their spans.

mod arguments;
mod attributes;
mod context;
mod duplicates;
mod hook;
mod message;
pub(crate) mod protocol;
mod signature;
pub(crate) mod types;

use proc_macro2::{Ident, Span, TokenStream};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::visit_mut::VisitMut;
use syn::{Attribute, Generics, ImplItem, ImplItemFn, Item, ItemImpl, Type};

pub(crate) use arguments::{Arguments, parse_path_list, parse_value_once};
pub(crate) use attributes::is_message;
pub(crate) use context::BlockKind;
pub(crate) use signature::typed_inputs;

use crate::error::Errors;
use crate::generics::{self, StateAccess};
use crate::model::{Actor, ActorConfig, HookKind};
use attributes::Role;

/// Parses `item` as an inherent `impl` block.
///
/// # Errors
///
/// Fails for any other item. The error comes with the tokens to emit in place of the item.
pub(crate) fn block(item: TokenStream) -> Result<ItemImpl, (TokenStream, syn::Error)> {
    let usage = "`#[actor]` can only be used on an `impl` block or a trait: `impl Counter { .. }`";
    match syn::parse2::<Item>(item.clone()) {
        Ok(Item::Impl(mut block)) => {
            let misplaced = match (&block.trait_, &block.unsafety) {
                (Some((path, _)), _) => {
                    let text = "`#[actor]` generates the `impl Actor`: put it on an inherent \
                                block, as in `impl Counter { .. }`";
                    Some(syn::Error::new_spanned(path, text))
                }
                (None, Some(token)) => Some(syn::Error::new_spanned(token, usage)),
                (None, None) => block.modifiers.require_empty().err(),
            };

            let Some(error) = misplaced else {
                return Ok(block);
            };

            // The marker attributes would each report another error if they stayed in the block.
            for item in &mut block.items {
                if let Some(attributes) = attributes_mut(item) {
                    attributes::take_role(attributes, &mut Errors::default());
                }
            }

            Err((block.into_token_stream(), error))
        }
        Ok(other) => Err((item, syn::Error::new(other.span(), usage))),
        Err(error) => Err((item, error)),
    }
}

/// Builds the model of an actor from `block`, and removes the macro's attributes from it.
///
/// Returns `None` if an error affects the whole actor. An invalid method is only omitted from the
/// model, so that one mistake produces one error.
pub(crate) fn actor(
    kind: BlockKind,
    mut arguments: Arguments,
    block: &mut ItemImpl,
    errors: &mut Errors,
) -> Option<Actor> {
    let mut messages = Vec::new();
    let mut hooks = Vec::new();
    let mut marked_hooks = Vec::new();
    let mut access = StateAccess::Moved;

    for item in &mut block.items {
        let Some(attributes) = attributes_mut(item) else {
            continue;
        };

        if kind == BlockKind::Actor {
            attributes::reject_task(attributes, errors);
        }

        let role = attributes::take_role(attributes, errors);
        if role.is_some()
            && let ImplItem::Fn(method) = item
        {
            context::check(method, kind, errors);
            method.attrs.push(attributes::allow_pass_by_value());
            if signature::shares_state(method) {
                access = StateAccess::Shared;
            }
        }

        match (role, &*item) {
            (Some(Role::Message(options)), ImplItem::Fn(method)) => {
                messages.extend(message::parse(method, options, &block.self_ty, errors));
            }
            (Some(Role::Hook(kind)), ImplItem::Fn(method)) => {
                marked_hooks.push(kind);
                hooks.extend(hook::parse(method, kind, errors));
            }
            (None, ImplItem::Fn(method)) => check_missing_hook_attribute(method, errors),
            (Some(role), other) => {
                errors.push_spanned(other, format!("`#[{}]` requires a method", role.name()));
            }
            (None, _) => {}
        }
    }

    if kind == BlockKind::Actor {
        for message in &messages {
            message::check_actor_call(message, errors);
        }
        hook::check_state_pair(&hooks, &marked_hooks, errors);
    }

    duplicates::remove_messages(&mut messages, errors);
    duplicates::remove_hooks(&mut hooks, errors);

    let mut protocols = std::mem::take(&mut arguments.accepts);
    duplicates::remove_protocols(&mut protocols, &messages, errors);

    if arguments.is_not_send {
        access = StateAccess::OneThread;
    }

    let self_type = (*block.self_ty).clone();
    let generics = generics(&block.generics, &self_type, errors)?;
    let mut actor = Actor {
        config: resolve_config(arguments, &self_type, errors)?,
        self_type,
        message_generics: generics.clone(),
        generics,
        messages,
        protocols,
        hooks,
    };

    if kind == BlockKind::Actor {
        resolve_generics(&mut actor, &mut block.generics, access);
        check_remote_is_plain(&mut actor, errors);
    }

    Some(actor)
}

/// Decides whether the message type is generic, and adds the implied bounds to `actor` and to the
/// generics of its block. The block needs them too, because only an `Actor` has a `Context`.
fn resolve_generics(actor: &mut Actor, block: &mut Generics, access: StateAccess) {
    require_sendable_messages(actor, block);

    let resolved = |generics: &Generics| {
        let mut generics = generics.clone();
        types::ReplaceSelf(&actor.self_type).visit_generics_mut(&mut generics);
        generics
    };

    // The bounds can relate the parameters to each other, so the enum has all of them or none.
    actor.message_generics = match generic_message_type(actor) {
        Some(_) => resolved(block),
        None => Generics::default(),
    };

    generics::require_of_state(block, &actor.self_type, access);
    actor.generics = resolved(block);
}

fn require_sendable_messages(actor: &Actor, generics: &mut Generics) {
    // A message that `cfg` removes must not restrict the actor.
    let unconditional = actor.variants().filter(|variant| variant.cfgs.is_empty());
    generics::require_sendable(generics, unconditional.flat_map(|variant| variant.types()));
}

/// Returns the first type in a message that uses a generic parameter.
fn generic_message_type(actor: &Actor) -> Option<&Type> {
    actor
        .variants()
        .flat_map(|variant| variant.types())
        .find(|ty| generics::uses_any(ty, &actor.generics))
}

/// Reports a generic message type with a remote name, and removes the name.
fn check_remote_is_plain(actor: &mut Actor, errors: &mut Errors) {
    let parameters = &actor.message_generics.params;
    if actor.config.remote.is_none() || parameters.is_empty() {
        return;
    }

    let text = "the messages of a remote actor or protocol cannot be generic: different message \
                types would share one remote name";
    match generic_message_type(actor) {
        Some(ty) => errors.push_spanned(ty, text),
        None => errors.push_spanned(parameters, text),
    }
    actor.config.remote = None;
}

fn attributes_mut(item: &mut ImplItem) -> Option<&mut Vec<Attribute>> {
    match item {
        ImplItem::Fn(method) => Some(&mut method.attrs),
        ImplItem::Const(constant) => Some(&mut constant.attrs),
        ImplItem::Type(alias) => Some(&mut alias.attrs),
        ImplItem::Macro(invocation) => Some(&mut invocation.attrs),
        _ => None,
    }
}

/// Reports a method that looks like a hook but lacks the attribute, and so would silently never
/// run.
fn check_missing_hook_attribute(method: &ImplItemFn, errors: &mut Errors) {
    let Some(kind) = HookKind::ALL
        .into_iter()
        .find(|kind| method.sig.ident == kind.name())
    else {
        return;
    };

    let is_hook = match kind {
        HookKind::Supervision => method.sig.inputs.is_empty(),
        HookKind::Handoff | HookKind::Takeover => false,
        _ => typed_inputs(&method.sig).any(|input| types::is_context(&input.ty)),
    };

    if is_hook {
        let name = kind.name();
        let text = format!(
            "`{name}` looks like a hook, but the runtime will not call it: add `#[{name}]`, or \
             rename the method"
        );
        errors.push_spanned(&method.sig.ident, text);
    }
}

fn resolve_config(
    arguments: Arguments,
    self_type: &Type,
    errors: &mut Errors,
) -> Option<ActorConfig> {
    let Some(name) = types::last_segment(self_type).map(|segment| &segment.ident) else {
        errors.push_spanned(
            self_type,
            "`#[actor]` requires a named type: `impl Counter { .. }`",
        );
        return None;
    };

    // Diagnostics about the generated names point at the type's name, but count as macro output.
    let span = name.span().resolved_at(Span::call_site());
    let with_suffix = |suffix: &str| Ident::new(&format!("{}{suffix}", name.unraw()), span);

    let versions = arguments.upgrade_from.iter().chain(&arguments.downgrade_to);
    if arguments.remote.is_none()
        && let Some(version) = versions.last()
    {
        let text = "`upgrade_from` and `downgrade_to` require a remote name: \
                    add `remote = \"name@2\"`";
        errors.push_spanned(version, text);
    }

    let mut remote = arguments.remote;
    if let Some(name) = remote.take_if(|name| name.value().trim().is_empty()) {
        let text = "the remote name cannot be empty: use a name such as `\"shop/counter@1\"`";
        errors.push_spanned(name, text);
    }

    Some(ActorConfig {
        visibility: arguments.visibility,
        enum_name: arguments.enum_name.unwrap_or_else(|| with_suffix("Msg")),
        trait_name: arguments.trait_name.unwrap_or_else(|| with_suffix("Calls")),
        derive: arguments.derive,
        remote,
        upgrade_from: arguments.upgrade_from,
        downgrade_to: arguments.downgrade_to,
        is_untraced: arguments.is_untraced,
        wrapper_name: arguments.is_not_send.then(|| with_suffix("OnThread")),
    })
}

/// Returns the `declared` generics for use outside their block, with `Self` replaced.
fn generics(declared: &Generics, self_type: &Type, errors: &mut Errors) -> Option<Generics> {
    if let Some(lifetime) = declared.lifetimes().next() {
        let text = "an actor must be `'static` and cannot have lifetime parameters: use owned data \
                    or an `Arc`";
        errors.push_spanned(&lifetime.lifetime, text);
        return None;
    }

    let mut generics = declared.clone();
    types::ReplaceSelf(self_type).visit_generics_mut(&mut generics);
    Some(generics)
}
