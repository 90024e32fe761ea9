//! Parses `#[message]` methods.

use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Ident, ImplItemFn, Pat, PatType, ReturnType, Type};

use super::attributes::MessageOptions;
use super::types::{self, TypePosition};
use super::{attributes, signature};
use crate::error::Errors;
use crate::model::{Argument, Input, Message, Output};
use crate::names;

/// Parses a message handler. If it is invalid, adds to `errors` and returns `None`.
pub(super) fn parse(
    method: &ImplItemFn,
    options: MessageOptions,
    self_type: &Type,
    errors: &mut Errors,
) -> Option<Message> {
    let mut method_errors = Errors::default();
    signature::check(method, &mut method_errors);
    signature::check_receiver(&method.sig, &mut method_errors);
    check_name(&method.sig.ident, names::RESERVED, &mut method_errors);

    let variant = method_errors.ok_or_record(names::variant(&method.sig.ident));
    let inputs = inputs(method, self_type, &mut method_errors);
    let output = output(method, options, &inputs, self_type, &mut method_errors);

    if !method_errors.is_empty() {
        errors.append(method_errors);
        return None;
    }

    Some(Message {
        docs: attributes::filter_by_name(&method.attrs, "doc"),
        cfgs: attributes::filter_by_name(&method.attrs, "cfg"),
        deprecated: attributes::filter_by_name(&method.attrs, "deprecated").pop(),
        method: method.sig.ident.clone(),
        variant: variant?,
        stored_as: None,
        is_async: method.sig.asyncness.is_some(),
        idempotent: options.idempotent,
        is_local: options.local,
        inputs,
        output,
    })
}

fn check_name(method: &Ident, reserved: &[&str], errors: &mut Errors) {
    if reserved.iter().any(|name| method.unraw() == name) {
        let text = format!(
            "the message name `{method}` is reserved, because it conflicts with a method of actor \
             references: rename the method"
        );
        errors.push_spanned(method, text);
    }
}

/// Reports a message that an actor's reference or pool would mistake for a request to itself.
pub(super) fn check_actor_call(message: &Message, errors: &mut Errors) {
    check_name(&message.method, names::RESERVED_FOR_ACTORS, errors);

    if names::is_shadowed_by_pool(&message.method, message.arguments().count()) {
        let text = "on a pool, this call would change the number of workers instead of sending the \
                    message: rename the method";
        errors.push_spanned(&message.method, text);
    }
}

fn inputs(method: &ImplItemFn, self_type: &Type, errors: &mut Errors) -> Vec<Input> {
    let mut inputs = Vec::new();
    for input in signature::typed_inputs(&method.sig) {
        if types::is_context(&input.ty) {
            if inputs.iter().any(|other| matches!(other, Input::Context)) {
                errors.push_spanned(input, "a handler can take the context only once");
            }
            inputs.push(Input::Context);
        } else if types::is_context_by_value(&input.ty) {
            errors.push_spanned(
                &input.ty,
                "the context cannot be taken by value: use `&mut Context<Self>`",
            );
        } else if let Some(reply_type) = types::reply_type(&input.ty) {
            if inputs.iter().any(|other| matches!(other, Input::Reply(_))) {
                errors.push_spanned(input, "a handler can take only one `Reply`");
            }

            let reply_type = owned_type(reply_type, TypePosition::Reply, self_type, errors);
            inputs.push(Input::Reply(reply_type));
        } else {
            inputs.extend(argument(input, self_type, errors).map(Input::Argument));
        }
    }

    inputs
}

fn argument(input: &PatType, self_type: &Type, errors: &mut Errors) -> Option<Argument> {
    if let Some(cfg) = attributes::filter_by_name(&input.attrs, "cfg").first() {
        errors.push_spanned(
            cfg,
            "`cfg` is not supported on a message argument: put it on the method",
        );
    }

    let ty = owned_type(&input.ty, TypePosition::Argument, self_type, errors);
    let name = match &*input.pat {
        Pat::Ident(pattern) if pattern.by_ref.is_none() && pattern.subpat.is_none() => {
            pattern.ident.clone()
        }
        Pat::Wild(_) => {
            errors.push_spanned(
                &input.pat,
                "a message argument needs a name for its call method: use `_name`",
            );
            return None;
        }
        pattern => {
            let text = "a message argument must be a plain name: destructure it in the body";
            errors.push_spanned(pattern, text);
            return None;
        }
    };

    Some(Argument { name, ty })
}

fn output(
    method: &ImplItemFn,
    options: MessageOptions,
    inputs: &[Input],
    self_type: &Type,
    errors: &mut Errors,
) -> Output {
    let takes_reply = inputs.iter().any(|input| matches!(input, Input::Reply(_)));
    if options.tell && takes_reply {
        let text = "a handler that takes a `Reply` is an ask: remove `tell` or the `Reply`";
        errors.push_spanned(&method.sig.ident, text);
    }

    let ReturnType::Type(_, ty) = &method.sig.output else {
        return Output::Unit;
    };

    if types::is_unit(ty) {
        return Output::Unit;
    }

    if types::is_actor_result(ty) {
        return Output::Result;
    }

    if options.tell || takes_reply {
        if !types::is_result(ty) {
            let subject = if takes_reply {
                "a handler that takes a `Reply`"
            } else {
                "a `#[message(tell)]` handler"
            };
            let text =
                format!("{subject} must return `()`, `ActorResult` or another `Result<(), E>`");
            errors.push_spanned(ty, text);
        }

        return Output::ConvertedResult(ty.span());
    }

    Output::Value(owned_type(ty, TypePosition::Reply, self_type, errors))
}

/// Checks that `ty` does not borrow, and returns it with `Self` replaced. In the variant, `Self`
/// would refer to the enum.
fn owned_type(
    ty: &Type,
    position: TypePosition,
    self_type: &Type,
    errors: &mut Errors,
) -> Box<Type> {
    types::check_owned(ty, position, errors);
    let mut ty = Box::new(ty.clone());
    types::replace_self(&mut ty, self_type);
    ty
}
