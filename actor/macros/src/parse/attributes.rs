//! Parses the macro's attributes on a method, and selects those to copy to generated code.

use syn::{Attribute, Ident, Meta, Path};

use crate::error::Errors;
use crate::model::HookKind;

/// The role that an attribute assigns to a method.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Message(MessageOptions),
    Hook(HookKind),
}

/// The arguments of `#[message]`.
#[derive(Clone, Copy, Default)]
pub(super) struct MessageOptions {
    pub(super) idempotent: bool,
    pub(super) local: bool,
    /// Whether a returned `Result` is the handler's outcome instead of a reply.
    pub(super) tell: bool,
}

impl Role {
    /// Returns the name of the attribute for this role.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Message(_) => "message",
            Self::Hook(kind) => kind.name(),
        }
    }
}

/// Removes the macro's attributes from `attributes` and returns the role that they assign.
pub(super) fn take_role(attributes: &mut Vec<Attribute>, errors: &mut Errors) -> Option<Role> {
    let mut role: Option<Role> = None;
    attributes.retain(|attribute| {
        let Some(found) = parse_role(attribute, errors) else {
            return true;
        };

        match role {
            Some(first) if first.name() == found.name() => {
                errors.push_spanned(attribute, format!("duplicate `#[{}]`", found.name()));
            }
            Some(first) => {
                let first = first.name();
                let second = found.name();
                let text = format!("a method cannot be both `#[{first}]` and `#[{second}]`");
                errors.push_spanned(attribute, text);
            }
            None => role = Some(found),
        }

        false
    });

    role
}

/// Reports and removes a `#[task]` on a method of an actor.
pub(super) fn reject_task(attributes: &mut Vec<Attribute>, errors: &mut Errors) {
    for attribute in attributes.extract_if(.., |attribute| attribute.path().is_ident("task")) {
        let text = "`#[task]` requires an `#[entity]` block, because tasks are stored: in an \
                    actor, pass the future to `ctx.pipe_to_self`";
        errors.push_spanned(attribute, text);
    }
}

/// Returns whether `attribute` is `#[message]`.
pub(crate) fn is_message(attribute: &Attribute) -> bool {
    attribute_name(attribute.path()).is_some_and(|name| name == "message")
}

fn parse_role(attribute: &Attribute, errors: &mut Errors) -> Option<Role> {
    let name = attribute_name(attribute.path())?;
    if name == "message" {
        let options = errors.ok_or_record(message_options(&attribute.meta));
        return Some(Role::Message(options.unwrap_or_default()));
    }

    let kind = HookKind::ALL.into_iter().find(|kind| name == kind.name())?;
    if !matches!(attribute.meta, Meta::Path(_)) {
        errors.push_spanned(attribute, format!("`#[{name}]` takes no arguments"));
    }

    Some(Role::Hook(kind))
}

/// Returns the attribute's name if `path` is unqualified or starts with `greenroom::`.
fn attribute_name(path: &Path) -> Option<&Ident> {
    match path.segments.len() {
        1 if path.leading_colon.is_none() => path.get_ident(),
        2 if path.segments[0].ident == "greenroom" => Some(&path.segments[1].ident),
        _ => None,
    }
}

fn message_options(meta: &Meta) -> syn::Result<MessageOptions> {
    let usage = "expected `#[message]`, `#[message(idempotent)]`, `#[message(local)]` or \
                 `#[message(tell)]`";
    let mut options = MessageOptions::default();
    let list = match meta {
        Meta::Path(_) => return Ok(options),
        Meta::List(list) => list,
        Meta::NameValue(pair) => return Err(syn::Error::new_spanned(pair, usage)),
    };

    list.parse_nested_meta(|argument| {
        if argument.path.is_ident("idempotent") {
            options.idempotent = true;
        } else if argument.path.is_ident("local") {
            options.local = true;
        } else if argument.path.is_ident("tell") {
            options.tell = true;
        } else {
            return Err(argument.error(format!("unknown argument: {usage}")));
        }
        Ok(())
    })?;

    Ok(options)
}

/// Returns an attribute that allows `clippy::needless_pass_by_value`. The lint suggests borrowing
/// arguments, which the macro rejects.
pub(super) fn allow_pass_by_value() -> Attribute {
    syn::parse_quote! {
        #[allow(clippy::needless_pass_by_value, reason = "a message owns its arguments")]
    }
}

/// Returns the attributes called `name`.
pub(super) fn filter_by_name(attributes: &[Attribute], name: &str) -> Vec<Attribute> {
    attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident(name))
        .cloned()
        .collect()
}
