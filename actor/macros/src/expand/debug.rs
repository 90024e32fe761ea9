//! Implements `Debug` for the messages of a generic actor.
//!
//! The standard derive would require `Debug` of every type parameter of the actor, including those
//! that no message prints.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::{Generics, Path, parse_quote};

use super::phantom;
use crate::generics::generic_paths;
use crate::model::{Actor, Variant};

/// Returns whether [`expand`] takes the place of deriving `derived`.
pub(super) fn replaces(actor: &Actor, derived: &Path) -> bool {
    let is_generic = actor.message_generics.type_params().next().is_some();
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
        .variants()
        .map(|variant| arm(actor, &variant, &formatter));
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

fn arm(actor: &Actor, message: &Variant<'_>, formatter: &Ident) -> TokenStream {
    let span = actor.span();
    let Variant {
        cfgs,
        name: variant,
        ..
    } = message;
    let label = variant.unraw().to_string();

    let fields: Vec<_> = (0..message.types().len())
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
    let arguments = actor.variants().flat_map(|variant| variant.arguments);
    let printed = generic_paths(
        arguments.map(|argument| &*argument.ty),
        &actor.message_generics,
    );

    let mut generics = actor.message_generics.clone();
    let predicates = &mut generics.make_where_clause().predicates;
    for path in printed {
        predicates.push(parse_quote!(#path: ::core::fmt::Debug));
    }

    generics
}
