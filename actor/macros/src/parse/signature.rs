//! Signature checks that apply to both message handlers and hooks.

use syn::{FnArg, ImplItemFn, PatType, ReceiverKind, Safety, Signature, Type};

use crate::error::Errors;

/// Reports unsupported qualifiers before `fn`, generic parameters and `where` clauses.
pub(super) fn check(method: &ImplItemFn, errors: &mut Errors) {
    let signature = &method.sig;
    if let Some(token) = &signature.constness {
        errors.push_spanned(token, "a handler or hook cannot be `const`");
    }

    match &signature.safety {
        Safety::Unsafe(token) => {
            let text = "a handler or hook cannot be `unsafe`, because safe code calls it: use an \
                        `unsafe` block in the body instead";
            errors.push_spanned(token, text);
        }
        Safety::Safe(token) => errors.push_spanned(token, "`safe` is not allowed here: remove it"),
        Safety::Default => {}
    }

    if let Some(abi) = &signature.abi {
        errors.push_spanned(abi, "a handler or hook cannot be `extern`");
    }

    if let Err(error) = method.modifiers.require_empty() {
        errors.push(error);
    }

    let generics = &signature.generics;
    if generics.type_params().next().is_some() || generics.const_params().next().is_some() {
        let text = "a handler or hook cannot be generic: use a concrete type or a \
                    `Box<dyn Trait>`, or make the actor generic";
        errors.push_spanned(generics, text);
    } else if generics.lifetimes().next().is_some() {
        let text = "a handler or hook cannot have lifetime parameters, because messages are queued \
                    and cannot borrow: remove the lifetime";
        errors.push_spanned(generics, text);
    }

    if let Some(clause) = &generics.where_clause {
        errors.push_spanned(
            clause,
            "a handler or hook cannot have a `where` clause: move the bounds to the `impl` block",
        );
    }
}

/// Reports a method that does not take `self` by reference.
pub(super) fn check_receiver(signature: &Signature, errors: &mut Errors) {
    let Some(receiver) = signature.receiver() else {
        errors.push_spanned(
            &signature.ident,
            "a handler or hook needs a receiver: add `&mut self` or `&self`",
        );
        return;
    };

    match &receiver.kind {
        ReceiverKind::Reference(..) => {}
        ReceiverKind::Typed(_, ty) if matches!(**ty, Type::Reference(_)) => {}
        _ => {
            let text = "a handler or hook cannot consume the actor: take `&mut self` or `&self`";
            errors.push_spanned(receiver, text);
        }
    }
}

/// Returns whether the future of `method` holds `&self`, in every configuration.
pub(super) fn shares_state(method: &ImplItemFn) -> bool {
    let is_conditional = method
        .attrs
        .iter()
        .any(|attribute| attribute.path().is_ident("cfg"));
    let is_shared = method
        .sig
        .receiver()
        .is_some_and(|receiver| matches!(receiver.kind, ReceiverKind::Reference(_, _, None)));

    method.sig.asyncness.is_some() && is_shared && !is_conditional
}

/// Returns the parameters after the receiver.
pub(crate) fn typed_inputs(signature: &Signature) -> impl Iterator<Item = &PatType> {
    signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(input) => Some(input),
        FnArg::Receiver(_) => None,
    })
}
