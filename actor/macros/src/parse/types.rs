//! Recognizes the types in a signature, rejects those that borrow, and replaces `Self`.

use syn::visit::{self, Visit};
use syn::visit_mut::{self, VisitMut};
use syn::{
    ExprPath, GenericArgument, Ident, Lifetime, ParenthesizedGenericArguments, PathArguments,
    PathSegment, QSelf, Token, TraitBound, Type, TypeFnPtr, TypeImplTrait, TypePath, TypeReference,
};

use crate::error::Errors;

/// Strips parentheses, and the invisible group that `macro_rules!` puts around a `$t:ty`.
pub(super) fn ungroup(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => ungroup(&group.elem),
        Type::Paren(paren) => ungroup(&paren.elem),
        other => other,
    }
}

/// Returns the last segment of `ty` if it is a path.
pub(crate) fn last_segment(ty: &Type) -> Option<&PathSegment> {
    match ungroup(ty) {
        Type::Path(path) => path.path.segments.last(),
        _ => None,
    }
}

/// Returns whether `ty` is a reference to a `Context` or an `EntityContext`.
pub(crate) fn is_context(ty: &Type) -> bool {
    match ungroup(ty) {
        Type::Reference(reference) => last_segment(&reference.elem)
            .is_some_and(|segment| segment.ident == "Context" || segment.ident == "EntityContext"),
        _ => false,
    }
}

/// Returns whether `ty` is `Context<Self>` by value.
pub(crate) fn is_context_by_value(ty: &Type) -> bool {
    name_if_generic_over_self(ty).is_some_and(|name| name == "Context")
}

/// Returns whether `ty` is a reference to `EntityContext<Self>`.
pub(crate) fn is_own_entity_context(ty: &Type) -> bool {
    let Type::Reference(reference) = ungroup(ty) else {
        return false;
    };

    name_if_generic_over_self(&reference.elem).is_some_and(|name| name == "EntityContext")
}

/// Returns `Name` if `ty` is `Name<Self>`.
pub(super) fn name_if_generic_over_self(ty: &Type) -> Option<&Ident> {
    let segment = last_segment(ty)?;
    match type_arguments(segment)[..] {
        [argument] if is_self(argument) => Some(&segment.ident),
        _ => None,
    }
}

pub(super) fn type_arguments(segment: &PathSegment) -> Vec<&Type> {
    let PathArguments::AngleBracketed(list) = &segment.arguments else {
        return Vec::new();
    };

    list.args
        .iter()
        .filter_map(|argument| match argument {
            GenericArgument::Type(ty) => Some(ty),
            _ => None,
        })
        .collect()
}

/// Returns whether the last segment of `ty` is `name`.
pub(crate) fn is_named(ty: &Type, name: &str) -> bool {
    last_segment(ty).is_some_and(|segment| segment.ident == name)
}

/// Returns the type arguments of `ty` if it is named `Result`.
fn result_arguments(ty: &Type) -> Option<Vec<&Type>> {
    last_segment(ty)
        .filter(|segment| segment.ident == "Result")
        .map(type_arguments)
}

/// Returns `T` if `ty` is `Result<T, E>`, and `E` is named `error_name`.
pub(crate) fn ok_type<'t>(ty: &'t Type, error_name: &str) -> Option<&'t Type> {
    match result_arguments(ty)?[..] {
        [value, error] if is_named(error, error_name) => Some(value),
        _ => None,
    }
}

/// Returns `T` if `ty` is spelled `anyhow::Result<T>` or `Result<T, anyhow::Error>`.
pub(crate) fn anyhow_ok_type(ty: &Type) -> Option<&Type> {
    let is_from_anyhow =
        |ty| matches!(ungroup(ty), Type::Path(path) if path.path.segments[0].ident == "anyhow");

    match result_arguments(ty)?[..] {
        [value] if is_from_anyhow(ty) => Some(value),
        [value, error] if is_from_anyhow(error) => Some(value),
        _ => None,
    }
}

/// Returns `T` if `ty` is `Reply<T>`.
pub(super) fn reply_type(ty: &Type) -> Option<&Type> {
    only_argument(ty, "Reply")
}

/// Returns `T` if `ty` is `TaskOutcome<T>`.
pub(crate) fn outcome_type(ty: &Type) -> Option<&Type> {
    only_argument(ty, "TaskOutcome")
}

fn only_argument<'t>(ty: &'t Type, name: &str) -> Option<&'t Type> {
    let segment = last_segment(ty).filter(|segment| segment.ident == name)?;
    match &segment.arguments {
        PathArguments::AngleBracketed(list) => match list.args.first() {
            Some(GenericArgument::Type(inner)) if list.args.len() == 1 => Some(inner),
            _ => None,
        },
        _ => None,
    }
}

fn is_self(ty: &Type) -> bool {
    matches!(ty, Type::Path(path) if path.qself.is_none() && path.path.is_ident("Self"))
}

pub(super) fn is_unit(ty: &Type) -> bool {
    matches!(ungroup(ty), Type::Tuple(tuple) if tuple.elems.is_empty())
}

/// Returns whether `ty` is spelled `ActorResult`. Type aliases are not resolved.
pub(super) fn is_actor_result(ty: &Type) -> bool {
    last_segment(ty)
        .is_some_and(|segment| segment.ident == "ActorResult" && segment.arguments.is_empty())
}

/// Returns whether the name of `ty` ends in `Result`, like `ActorResult` and `anyhow::Result<()>`.
pub(super) fn is_result(ty: &Type) -> bool {
    last_segment(ty).is_some_and(|segment| segment.ident.to_string().ends_with("Result"))
}

/// The part of a message that a type appears in.
#[derive(Clone, Copy)]
pub(super) enum TypePosition {
    Argument,
    Reply,
}

/// Reports every non-`'static` borrow and every `impl Trait` in `ty`. Skips function pointers,
/// the signatures of `Fn(..)` bounds, and `for<'a>` bounds.
pub(super) fn check_owned(ty: &Type, position: TypePosition, errors: &mut Errors) {
    OwnershipChecker { position, errors }.visit_type(ty);
}

struct OwnershipChecker<'e> {
    position: TypePosition,
    errors: &'e mut Errors,
}

impl OwnershipChecker<'_> {
    /// Returns the start of the error message for a borrowed type. The caller appends the type to
    /// use instead.
    fn reason(&self) -> &'static str {
        match self.position {
            TypePosition::Argument => "a message is queued, so its arguments cannot borrow: take",
            TypePosition::Reply => "a reply is sent to the caller, so it cannot borrow: return",
        }
    }
}

impl<'ast> Visit<'ast> for OwnershipChecker<'_> {
    fn visit_type_reference(&mut self, reference: &'ast TypeReference) {
        if reference.lifetime.as_ref().is_some_and(is_static) {
            self.visit_type(&reference.elem);
            return;
        }

        let owned = match ungroup(&reference.elem) {
            Type::Path(path) if path.path.is_ident("str") => "a `String`",
            Type::Slice(_) => "a `Vec`",
            _ => "an owned value or an `Arc`",
        };
        let text = format!("{} {owned}", self.reason());
        self.errors.push_spanned(reference, text);
    }

    fn visit_lifetime(&mut self, lifetime: &'ast Lifetime) {
        if !is_static(lifetime) {
            let text = format!("{} an owned type", self.reason());
            self.errors.push_spanned(lifetime, text);
        }
    }

    fn visit_type_impl_trait(&mut self, impl_trait: &'ast TypeImplTrait) {
        let text = "`impl Trait` is not supported in a message: use a concrete type or a \
                    `Box<dyn Trait>`";
        self.errors.push_spanned(impl_trait, text);
    }

    // A function's parameters are borrowed only while it is called, not stored in the message.
    fn visit_type_fn_ptr(&mut self, _: &'ast TypeFnPtr) {}

    fn visit_parenthesized_generic_arguments(&mut self, _: &'ast ParenthesizedGenericArguments) {}

    fn visit_trait_bound(&mut self, bound: &'ast TraitBound) {
        if bound.lifetimes.is_none() {
            visit::visit_trait_bound(self, bound);
        }
    }
}

fn is_static(lifetime: &Lifetime) -> bool {
    lifetime.ident == "static"
}

/// Replaces `Self` in `ty` with `self_type`. In the generated code, `Self` would refer to the enum.
pub(crate) fn replace_self(ty: &mut Type, self_type: &Type) {
    ReplaceSelf(self_type).visit_type_mut(ty);
}

/// A visitor that replaces `Self` with the given type.
pub(crate) struct ReplaceSelf<'a>(pub(crate) &'a Type);

impl ReplaceSelf<'_> {
    /// Rewrites `Self::X` as `<Counter>::X`.
    fn qualify(&self, qself: &mut Option<QSelf>, path: &mut syn::Path) {
        let starts_with_self = qself.is_none()
            && path.leading_colon.is_none()
            && path.segments.len() > 1
            && path.segments[0].ident == "Self";
        if !starts_with_self {
            return;
        }

        let span = path.segments[0].ident.span();
        *qself = Some(QSelf {
            lt_token: Token![<](span),
            ty: Box::new(self.0.clone()),
            position: 0,
            as_token: None,
            gt_token: Token![>](span),
        });

        path.leading_colon = Some(Token![::](span));
        path.segments = std::mem::take(&mut path.segments)
            .into_iter()
            .skip(1)
            .collect();
    }
}

impl VisitMut for ReplaceSelf<'_> {
    fn visit_type_mut(&mut self, ty: &mut Type) {
        if is_self(ty) {
            *ty = self.0.clone();
            return;
        }

        visit_mut::visit_type_mut(self, ty);
    }

    fn visit_type_path_mut(&mut self, path: &mut TypePath) {
        visit_mut::visit_type_path_mut(self, path);
        self.qualify(&mut path.qself, &mut path.path);
    }

    fn visit_expr_path_mut(&mut self, path: &mut ExprPath) {
        visit_mut::visit_expr_path_mut(self, path);
        self.qualify(&mut path.qself, &mut path.path);
    }
}
