//! Finds the generic parameters that a type uses, and adds the bounds that an actor implies.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::quote_spanned;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Generics, Macro, Path, Type, TypeParamBound, TypePath, WherePredicate, parse_quote};

/// Returns whether `ty` uses the parameter `name`.
pub(crate) fn uses(ty: &Type, name: &Ident) -> bool {
    let mut finder = NameFinder {
        name,
        is_found: false,
    };
    finder.visit_type(ty);
    finder.is_found
}

/// Returns whether `ty` uses a type or const parameter of `generics`.
pub(crate) fn uses_any(ty: &Type, generics: &Generics) -> bool {
    let types = generics.type_params().map(|parameter| &parameter.ident);
    let consts = generics.const_params().map(|parameter| &parameter.ident);
    types.chain(consts).any(|name| uses(ty, name))
}

struct NameFinder<'a> {
    name: &'a Ident,
    is_found: bool,
}

impl NameFinder<'_> {
    fn search_tokens(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Ident(ident) => self.is_found |= ident == *self.name,
                TokenTree::Group(group) => self.search_tokens(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
    }
}

impl Visit<'_> for NameFinder<'_> {
    fn visit_path(&mut self, path: &Path) {
        let root = path.segments.first();
        self.is_found |= root.is_some_and(|root| root.ident == *self.name);
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &Macro) {
        self.search_tokens(invocation.tokens.clone());
    }
}

/// Returns the paths such as `T`, `T::Item` and `<T as Iterator>::Item` in `types`.
pub(crate) fn generic_paths<'a>(
    types: impl IntoIterator<Item = &'a Type>,
    generics: &'a Generics,
) -> Vec<&'a TypePath> {
    let mut paths = GenericPaths {
        generics,
        found: Vec::new(),
    };
    for ty in types {
        paths.visit_type(ty);
    }

    paths.found
}

struct GenericPaths<'a> {
    generics: &'a Generics,
    found: Vec<&'a TypePath>,
}

impl<'a> Visit<'a> for GenericPaths<'a> {
    fn visit_type_path(&mut self, ty: &'a TypePath) {
        let root = ty.path.segments.first().map(|segment| &segment.ident);
        let mut parameters = self.generics.type_params();
        let is_generic = parameters.any(|parameter| Some(&parameter.ident) == root);

        let start = self.found.len();
        visit::visit_type_path(self, ty);
        let is_projection = ty.qself.is_some() && self.found.len() > start;

        // An associated type can implement a trait even if its parameter does not.
        if is_generic || is_projection {
            self.found.truncate(start);
            self.found.push(ty);
        }
    }
}

/// Requires `Send + 'static` of the parameters in `message_types`.
///
/// A parameter that is declared `'static` is left alone. It may be one that need not be `Send`,
/// such as the argument of a callback.
pub(crate) fn require_sendable<'a>(
    generics: &mut Generics,
    message_types: impl IntoIterator<Item = &'a Type>,
) {
    let types: Vec<_> = message_types.into_iter().collect();
    let declared = generics.clone();

    for path in generic_paths(types, &declared) {
        // A bound on `<Self as Actor>::Msg` would make the `impl Actor` depend on itself.
        if path.qself.is_some()
            && path
                .path
                .segments
                .iter()
                .any(|segment| segment.ident == "Actor")
        {
            continue;
        }

        let ty = Type::Path(path.clone());
        let is_left_alone = declared
            .type_params()
            .map(|parameter| &parameter.ident)
            .any(|name| uses(&ty, name) && is_declared_static(name, &declared));

        if !is_left_alone {
            let bound = quote_spanned!(ty.span()=> #ty: ::core::marker::Send + 'static);
            generics
                .make_where_clause()
                .predicates
                .push(parse_quote!(#bound));
        }
    }
}

fn is_declared_static(name: &Ident, generics: &Generics) -> bool {
    let inline = generics
        .type_params()
        .filter(|parameter| parameter.ident == *name)
        .flat_map(|parameter| &parameter.bounds);

    let predicates = generics
        .where_clause
        .iter()
        .flat_map(|clause| &clause.predicates);
    let in_clause = predicates.filter_map(|predicate| match predicate {
        WherePredicate::Type(predicate) => match &predicate.bounded_ty {
            Type::Path(bounded) if bounded.path.is_ident(name) => Some(&predicate.bounds),
            _ => None,
        },
        _ => None,
    });

    inline
        .chain(in_clause.flatten())
        .any(|bound| matches!(bound, TypeParamBound::Lifetime(_)))
}

/// The threads that use the state of an actor.
#[derive(Clone, Copy)]
pub(crate) enum StateAccess {
    /// Only one, as with `not_send`.
    OneThread,
    /// One at a time.
    Moved,
    /// A future that borrows the state with `&self` moves between them.
    Shared,
}

/// Requires of a generic actor what `access` needs. The bound is on the actor's type, since a
/// parameter need not be `Send` for the actor to be.
pub(crate) fn require_of_state(generics: &mut Generics, self_type: &Type, access: StateAccess) {
    if generics.type_params().next().is_none() {
        return;
    }

    let span = self_type.span();
    let markers = match access {
        StateAccess::OneThread => TokenStream::new(),
        StateAccess::Moved => quote_spanned!(span=> ::core::marker::Send +),
        StateAccess::Shared => quote_spanned!(span=> ::core::marker::Send + ::core::marker::Sync +),
    };
    let bound = quote_spanned!(span=> Self: #markers 'static);
    generics
        .make_where_clause()
        .predicates
        .push(parse_quote!(#bound));
}
