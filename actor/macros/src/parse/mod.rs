//! Parses the user's tokens into the model, and records errors with their spans.

mod arguments;
mod attributes;
mod context;
mod hook;
mod message;
mod signature;
pub(crate) mod types;

use proc_macro2::{Ident, Span, TokenStream};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::visit_mut::VisitMut;
use syn::{Attribute, Generics, ImplItem, ImplItemFn, Item, ItemImpl, LitStr};

pub(crate) use arguments::{Arguments, parse_path_list, parse_value_once};
pub(crate) use attributes::is_message;
pub(crate) use context::BlockKind;
pub(crate) use signature::typed_inputs;

use crate::error::Errors;
use crate::model::{Actor, ActorConfig, Hook, HookKind, Message};
use attributes::Role;

/// Parses `item` as an inherent `impl` block.
///
/// # Errors
///
/// Fails for any other item. The error comes with the tokens to emit in place of the item.
pub(crate) fn block(item: TokenStream) -> Result<ItemImpl, (TokenStream, syn::Error)> {
    let usage = "`#[actor]` can only be used on an inherent `impl` block: `impl Counter { .. }`";
    match syn::parse2::<Item>(item.clone()) {
        Ok(Item::Impl(mut block)) => {
            let misplaced = match (&block.trait_, &block.unsafety) {
                (Some((path, _)), _) => {
                    let text = format!("{usage}; the macro generates the `impl Actor`");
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
    arguments: Arguments,
    block: &mut ItemImpl,
    errors: &mut Errors,
) -> Option<Actor> {
    let mut messages = Vec::new();
    let mut hooks = Vec::new();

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
        }

        match (role, &*item) {
            (Some(Role::Message(options)), ImplItem::Fn(method)) => {
                messages.extend(message::parse(method, options, &block.self_ty, errors));
            }
            (Some(Role::Hook(kind)), ImplItem::Fn(method)) => {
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
            message::check_pool_call(message, errors);
        }
    }

    remove_duplicate_variants(&mut messages, errors);
    remove_duplicate_hooks(&mut hooks, errors);

    let generics = generics(block, errors)?;
    let config = resolve_config(arguments, block, errors)?;

    Some(Actor {
        self_type: (*block.self_ty).clone(),
        generics,
        config,
        messages,
        hooks,
    })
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
    block: &ItemImpl,
    errors: &mut Errors,
) -> Option<ActorConfig> {
    let self_type = &*block.self_ty;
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
    if let Some(name) = &remote
        && !check_remote(name, block, errors)
    {
        remote = None;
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

/// Checks that `name` is not empty and that the actor has no type parameters. Returns `false` after
/// recording an error.
fn check_remote(name: &LitStr, block: &ItemImpl, errors: &mut Errors) -> bool {
    if name.value().trim().is_empty() {
        let text = "the remote name cannot be empty: use a name such as `\"shop/counter@1\"`";
        errors.push_spanned(name, text);
        return false;
    }

    if let Some(parameter) = block.generics.type_params().next() {
        let text = "a remote actor cannot have type parameters: different message types would \
                    share one remote name";
        errors.push_spanned(parameter, text);
        return false;
    }

    true
}

/// Returns the block's generics for use on the enum and the trait, with `Self` replaced.
fn generics(block: &ItemImpl, errors: &mut Errors) -> Option<Generics> {
    if let Some(lifetime) = block.generics.lifetimes().next() {
        let text = "an actor must be `'static` and cannot have lifetime parameters: use owned data \
                    or an `Arc`";
        errors.push_spanned(&lifetime.lifetime, text);
        return None;
    }

    let mut generics = block.generics.clone();
    types::ReplaceSelf(&block.self_ty).visit_generics_mut(&mut generics);
    Some(generics)
}

/// A method that a check for duplicates has accepted.
struct Seen<K> {
    /// What must be unique: the variant of a message, or the kind of a hook.
    key: K,
    method: Ident,
    has_cfg: bool,
}

/// Reports and removes messages whose variant name is already in use. If both messages have `cfg`
/// attributes, the check is left to the compiler.
fn remove_duplicate_variants(messages: &mut Vec<Message>, errors: &mut Errors) {
    let mut seen: Vec<Seen<Ident>> = Vec::new();
    messages.retain(|message| {
        let has_cfg = !message.cfgs.is_empty();
        let duplicate = seen
            .iter()
            .find(|other| other.key == message.variant && !(has_cfg && other.has_cfg));
        if let Some(other) = duplicate {
            let text = format!(
                "`{}` and `{}` both map to the variant `{}`: rename one of the methods",
                message.method, other.method, other.key
            );
            errors.push_spanned(&message.method, text);
            return false;
        }

        seen.push(Seen {
            key: message.variant.clone(),
            method: message.method.clone(),
            has_cfg,
        });
        true
    });
}

/// Reports and removes hooks of a kind that is already defined. If both hooks have `cfg`
/// attributes, the check is left to the compiler.
fn remove_duplicate_hooks(hooks: &mut Vec<Hook>, errors: &mut Errors) {
    let mut seen: Vec<Seen<HookKind>> = Vec::new();
    hooks.retain(|hook| {
        let has_cfg = !hook.cfgs.is_empty();
        let duplicate = seen
            .iter()
            .find(|other| other.key == hook.kind && !(has_cfg && other.has_cfg));
        if let Some(other) = duplicate {
            let text = format!(
                "an actor can have only one `#[{}]` hook, and `{}` is already marked as one",
                hook.kind.name(),
                other.method
            );
            errors.push_spanned(&hook.method, text);
            return false;
        }

        seen.push(Seen {
            key: hook.kind,
            method: hook.method.clone(),
            has_cfg,
        });
        true
    });
}
