//! Reports and removes the messages, protocols and hooks that repeat an earlier one.

use proc_macro2::Ident;

use crate::error::Errors;
use crate::model::{AcceptedProtocol, Hook, HookKind, Message};

/// A method that a check for duplicates has accepted.
struct Seen<K> {
    /// What must be unique: the variant of a message, or the kind of a hook.
    key: K,
    method: Ident,
    has_cfg: bool,
}

/// Reports and removes messages whose variant name is already in use. If both messages have `cfg`
/// attributes, the check is left to the compiler.
pub(super) fn remove_messages(messages: &mut Vec<Message>, errors: &mut Errors) {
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
pub(super) fn remove_hooks(hooks: &mut Vec<Hook>, errors: &mut Errors) {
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

/// Reports and removes protocols whose variant name is already in use.
pub(super) fn remove_protocols(
    protocols: &mut Vec<AcceptedProtocol>,
    messages: &[Message],
    errors: &mut Errors,
) {
    let mut seen: Vec<Ident> = messages
        .iter()
        .map(|message| message.variant.clone())
        .collect();
    protocols.retain(|AcceptedProtocol { variant, message, .. }| {
        if seen.contains(variant) {
            let text = format!(
                "the message enum already has a variant `{variant}`: add `as OtherName` to this \
                 protocol"
            );
            errors.push_spanned(&message.ty, text);
            return false;
        }

        seen.push(variant.clone());
        true
    });
}
