//! Implements the serde traits for the messages of a remote actor.
//!
//! The enum has tuple variants, but is serialized with the names of the method arguments. Two
//! releases that order the arguments differently then still agree. Local messages are left out,
//! so they have no effect on the wire format.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::Type;
use syn::ext::IdentExt;

use crate::model::{Actor, Variant};

pub(super) fn expand(actor: &Actor) -> TokenStream {
    let name = &actor.config.enum_name;
    let mut variants = Vec::new();
    let mut reads = Vec::new();
    let mut writes = Vec::new();

    let (local, remote): (Vec<_>, Vec<_>) = actor.variants().partition(|variant| variant.is_local);
    let refusals = local.iter().map(|variant| refusal(actor, variant));

    for (index, message) in (0_u32..).zip(&remote) {
        let Variant {
            cfgs,
            name: variant,
            ..
        } = message;
        let (keys, types): (Vec<_>, Vec<_>) = fields(message).into_iter().unzip();
        let count = keys.len();
        let label = variant.unraw().to_string();
        let fields: Vec<_> = (0..count)
            .map(|position| format_ident!("field{position}"))
            .collect();
        let tuple = (count > 0).then(|| quote!((#(#fields),*)));

        variants.push(quote!(#(#cfgs)* #variant { #(#[serde(rename = #keys)] #fields: #types),* }));
        reads.push(quote!(#(#cfgs)* __Named::#variant { #(#fields),* } => Self::#variant #tuple));

        let borrowed = (count > 0).then(|| quote!((#(ref #fields),*)));
        writes.push(quote! {
            #(#cfgs)*
            Self::#variant #borrowed => {
                let mut to = to.serialize_struct_variant(NAME, #index, #label, #count)?;
                #(to.serialize_field::<#types>(#keys, #fields)?;)*
                to.end()
            }
        });
    }

    let serde = quote!(::greenroom::remote::serde);
    let result = quote!(::core::result::Result);

    quote! {
        #[automatically_derived]
        impl #serde::Serialize for #name {
            fn serialize<__S: #serde::Serializer>(&self, to: __S) -> #result<__S::Ok, __S::Error> {
                use #serde::ser::SerializeStructVariant as _;
                const NAME: &str = ::core::stringify!(#name);
                match *self { #(#writes)* #(#refusals)* }
            }
        }

        #[automatically_derived]
        impl<'de> #serde::Deserialize<'de> for #name {
            fn deserialize<__D: #serde::Deserializer<'de>>(from: __D) -> #result<Self, __D::Error> {
                #[derive(#serde::Deserialize)]
                #[serde(crate = "::greenroom::remote::serde")]
                enum __Named { #(#variants,)* }

                <__Named as #serde::Deserialize>::deserialize(from)
                    .map(|named| match named { #(#reads,)* })
            }
        }
    }
}

/// Generates the match arm that refuses to serialize a local message.
fn refusal(actor: &Actor, message: &Variant<'_>) -> TokenStream {
    let Variant {
        cfgs,
        name: variant,
        ..
    } = message;
    let name = &actor.config.enum_name;
    let text =
        format!("`{name}::{variant}` is a local message, and cannot be sent to another node");

    quote! {
        #(#cfgs)*
        Self::#variant { .. } => ::core::result::Result::Err(
            <__S::Error as ::greenroom::remote::serde::ser::Error>::custom(#text),
        ),
    }
}

/// Returns the serialized name and the type of each field of a variant.
fn fields(message: &Variant<'_>) -> Vec<(String, TokenStream)> {
    let names: Vec<_> = message
        .arguments
        .iter()
        .map(|argument| argument.name.unraw().to_string())
        .collect();

    let arguments = message
        .arguments
        .iter()
        .zip(&names)
        .map(|(argument, name)| {
            // Marking an argument as unused must not change the wire format.
            let bare = name
                .strip_prefix('_')
                .filter(|bare| !names.iter().any(|other| other == bare));
            (bare.unwrap_or(name).to_owned(), checked(&argument.ty))
        });

    let reply = message
        .reply_type
        .map(checked)
        .map(|reply_type| ("$reply".to_owned(), quote!(::greenroom::Reply<#reply_type>)));
    arguments.chain(reply).collect()
}

/// Returns a name for `ty` that causes no further errors if the check in `remote` fails.
pub(super) fn checked(ty: &Type) -> TokenStream {
    quote!(<#ty as ::greenroom::remote::Checked<__IS_SERIALIZABLE>>::Same)
}
