//! Parses the methods that are marked as hooks, such as `#[started]`.

use syn::spanned::Spanned;
use syn::{ImplItemFn, ReturnType, Type};

use super::{attributes, signature, types};
use crate::error::Errors;
use crate::model::{Hook, HookInput, HookKind};

/// Parses a hook. If it is invalid, adds to `errors` and returns `None`.
pub(super) fn parse(method: &ImplItemFn, kind: HookKind, errors: &mut Errors) -> Option<Hook> {
    let mut method_errors = Errors::default();
    signature::check(method, &mut method_errors);

    let inputs = if kind == HookKind::Supervision {
        check_supervision_signature(method, &mut method_errors);
        Vec::new()
    } else if kind.moves_state() {
        check_state_signature(method, kind, &mut method_errors);
        Vec::new()
    } else {
        signature::check_receiver(&method.sig, &mut method_errors);
        inputs(method, kind, &mut method_errors)
    };

    let result = is_fallible(method, kind, &mut method_errors).then(|| method.sig.output.span());

    if !method_errors.is_empty() {
        errors.append(method_errors);
        return None;
    }

    Some(Hook {
        kind,
        cfgs: attributes::filter_by_name(&method.attrs, "cfg"),
        method: method.sig.ident.clone(),
        is_async: method.sig.asyncness.is_some(),
        inputs,
        result,
    })
}

/// Checks the signature of a `#[supervision]` function, which is called without an actor instance.
fn check_supervision_signature(method: &ImplItemFn, errors: &mut Errors) {
    if let Some(token) = &method.sig.asyncness {
        errors.push_spanned(
            token,
            "a `#[supervision]` function cannot be async: remove `async`",
        );
    }

    if !method.sig.inputs.is_empty() {
        let text = "a `#[supervision]` function cannot take parameters, because it runs before the \
                    actor exists: to set the strategy later, call `ctx.supervise(..)` in \
                    `#[started]`";
        errors.push_spanned(&method.sig.inputs, text);
    }

    if matches!(method.sig.output, ReturnType::Default) {
        errors.push_spanned(
            &method.sig.ident,
            "a `#[supervision]` function must return a strategy: add `-> Strategy`",
        );
    }
}

/// Checks the signature of a `#[handoff]` or `#[takeover]` method.
fn check_state_signature(method: &ImplItemFn, kind: HookKind, errors: &mut Errors) {
    let signature = &method.sig;
    signature::check_receiver(signature, errors);

    let has_output =
        matches!(&signature.output, ReturnType::Type(_, output) if !types::is_unit(output));
    let input_count = signature::typed_inputs(signature).count();
    let (is_valid, form) = match kind {
        HookKind::Handoff => (input_count == 0 && has_output, "(&mut self) -> State"),
        _ => (input_count == 1 && !has_output, "(&mut self, state: State)"),
    };

    if !is_valid || signature.asyncness.is_some() {
        let text = format!(
            "a `#[{}]` method must have the form `fn {}{form}`: do other work in `#[stopping]` \
             or `#[started]`",
            kind.name(),
            signature.ident
        );
        errors.push_spanned(signature, text);
    }
}

/// Reports a `#[handoff]` without a `#[takeover]`, or the reverse. `marked` has all hooks of the
/// block, including the invalid ones.
pub(super) fn check_state_pair(hooks: &[Hook], marked: &[HookKind], errors: &mut Errors) {
    for hook in hooks {
        let text = match hook.kind {
            HookKind::Handoff if !marked.contains(&HookKind::Takeover) => {
                "nothing receives this hook's state: add a `#[takeover]` method that takes it"
            }
            HookKind::Takeover if !marked.contains(&HookKind::Handoff) => {
                "nothing provides this hook's state: add a `#[handoff]` method that returns it"
            }
            _ => continue,
        };
        errors.push_spanned(&hook.method, text);
    }
}

fn inputs(method: &ImplItemFn, kind: HookKind, errors: &mut Errors) -> Vec<HookInput> {
    let mut inputs = Vec::new();
    for input in signature::typed_inputs(&method.sig) {
        let found = if types::is_context(&input.ty) {
            HookInput::Context
        } else {
            HookInput::Event
        };

        let is_allowed = match found {
            HookInput::Context => true,
            HookInput::Event => {
                kind.event_type().is_some()
                    && !matches!(types::ungroup(&input.ty), Type::Reference(_))
            }
        };

        if !is_allowed || inputs.contains(&found) {
            let event = kind
                .event_type()
                .map(|event| format!("a `{event}` and "))
                .unwrap_or_default();
            let text = format!(
                "a `#[{}]` method can only take {event}`&mut Context<Self>` after `self`",
                kind.name()
            );
            errors.push_spanned(input, text);
        }

        inputs.push(found);
    }

    inputs
}

fn is_fallible(method: &ImplItemFn, kind: HookKind, errors: &mut Errors) -> bool {
    let ReturnType::Type(_, output) = &method.sig.output else {
        return false;
    };

    if kind == HookKind::Supervision || kind.moves_state() || types::is_unit(output) {
        return false;
    }

    if !types::is_result(output) {
        let text = format!(
            "`#[{}]` must return `()`, `ActorResult` or another `Result<(), E>`",
            kind.name()
        );
        errors.push_spanned(output, text);
    }

    true
}
