//! Makes the error for a message enum that is less visible than its actor name the remedy.
//!
//! A macro on an `impl` block cannot see the visibility of the type. The compiler's own error, a
//! private type in a public interface, has no text that a macro can set, except for the name of
//! that type.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;
use syn::Visibility;

use crate::model::Actor;
use crate::parse::types;

/// Generates an implementation that fails in the same cases as the `impl Actor`, and before it.
pub(super) fn check(actor: &Actor) -> Option<TokenStream> {
    let visibility = &actor.config.visibility;
    if matches!(visibility, Visibility::Public(_)) {
        return None;
    }

    let self_type = &actor.self_type;
    let name = &types::last_segment(self_type)?.ident;
    let remedy = format!("add_the_visibility_of_{name}_to_its_actor_attribute").replace("r#", "");
    let remedy = Ident::new(&remedy, Span::call_site());
    let (parameters, _, bounds) = actor.generics.split_for_impl();

    Some(quote! {
        #[allow(dead_code, non_camel_case_types, unreachable_pub, reason = "only a check")]
        const _: () = {
            #visibility struct #remedy;

            pub trait __Visibility {
                type Remedy;
            }

            impl #parameters __Visibility for #self_type #bounds {
                type Remedy = #remedy;
            }
        };
    })
}
