//! Implements `Debug` for the messages of a generic actor.
//!
//! The standard derive would require `Debug` of every type parameter of the actor, including those
//! that no message prints.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::visit::{self, Visit};
use syn::{Generics, Path, TypePath, parse_quote};

use super::phantom;
use crate::model::{Actor, Message};

/// Returns whether [`expand`] takes the place of deriving `derived`.
pub(super) fn replaces(actor: &Actor, derived: &Path) -> bool {
    let is_generic = actor.generics.type_params().next().is_some();
    let last = derived.segments.last();
    is_generic && last.is_some_and(|segment| segment.ident == "Debug")
}

/// Generates the `impl Debug`, which prints the same as a derived one.
pub(super) fn expand(actor: &Actor) -> TokenStream {
    let name = &actor.config.enum_name;
    let generics = with_bounds(actor);
    let (parameters, arguments, bounds) = generics.split_for_impl();

    let formatter = Ident::new("formatter", actor.span());
    let arms = actor
        .messages
        .iter()
        .map(|message| arm(actor, message, &formatter));
    let phantom = phantom::arm(actor);

    quote_spanned! {actor.span()=>
        #[automatically_derived]
        impl #parameters ::core::fmt::Debug for #name #arguments #bounds {
            fn fmt(&self, #formatter: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                match *self {
                    #(#arms)*
                    #phantom
                }
            }
        }
    }
}

fn arm(actor: &Actor, message: &Message, formatter: &Ident) -> TokenStream {
    let span = actor.span();
    let Message { cfgs, variant, .. } = message;
    let label = variant.unraw().to_string();

    let fields: Vec<_> = (0..message.types().count())
        .map(|index| format_ident!("field{index}", span = span))
        .collect();
    let pattern = (!fields.is_empty()).then(|| quote!((#(ref #fields),*)));

    quote_spanned! {span=>
        #(#cfgs)*
        Self::#variant #pattern => #formatter.debug_tuple(#label) #(.field(#fields))* .finish(),
    }
}

/// Returns the actor's generics, with a `Debug` bound for each parameter and associated type in an
/// argument. A `Reply` does not print its value, so it needs none.
fn with_bounds(actor: &Actor) -> Generics {
    let mut used = GenericPaths {
        generics: &actor.generics,
        found: Vec::new(),
    };
    for argument in actor.messages.iter().flat_map(Message::arguments) {
        used.visit_type(&argument.ty);
    }

    let mut generics = actor.generics.clone();
    let predicates = &mut generics.make_where_clause().predicates;
    for path in used.found {
        predicates.push(parse_quote!(#path: ::core::fmt::Debug));
    }

    generics
}

/// A visitor that collects paths such as `T`, `T::Item` and `<T as Iterator>::Item`.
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

        // An associated type can be `Debug` even if its parameter is not.
        if is_generic || is_projection {
            self.found.truncate(start);
            self.found.push(ty);
        }
    }
}
