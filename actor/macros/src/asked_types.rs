//! Finds the entity types that the handlers of a block ask, as in `ctx.ask::<Account>(&key)`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Attribute, Expr, ExprMethodCall, GenericArgument, Ident, ImplItem, Item, ItemImpl, PatIdent,
    Type,
};

use crate::context_calls::context_name;

/// Generates `asked_types` for the methods of `block`, or nothing if they ask no type.
pub(crate) fn generate(block: &mut ItemImpl) -> TokenStream {
    let mut types = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(method) = item else {
            continue;
        };

        let mut finder = Finder {
            context: context_name(&method.sig),
            types: Vec::new(),
            has_own_names: method.sig.generics.type_params().next().is_some()
                || method.sig.generics.const_params().next().is_some(),
        };
        finder.visit_block_mut(&mut method.block);
        if finder.has_own_names {
            continue;
        }

        let conditions: Vec<_> = method
            .attrs
            .iter()
            .filter(|attribute| is_cfg(attribute))
            .collect();
        types.extend(
            finder.types.iter().map(
                |asked| quote!(#(#conditions)* ::greenroom::durable::AskedType::of::<#asked>()),
            ),
        );
    }

    if types.is_empty() {
        return TokenStream::new();
    }
    quote! {
        fn asked_types() -> ::std::vec::Vec<::greenroom::durable::AskedType> {
            ::std::vec![#(#types),*]
        }
    }
}

fn is_cfg(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
}

struct Finder<'a> {
    /// `None` once another variable has taken the name.
    context: Option<&'a Ident>,
    types: Vec<Type>,
    /// Whether a type could mean something else outside the method, or not exist there.
    has_own_names: bool,
}

impl VisitMut for Finder<'_> {
    fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
        if let Expr::Path(receiver) = &*call.receiver
            && self
                .context
                .is_some_and(|context| receiver.path.is_ident(context))
            && call.method == "ask"
            && let Some(arguments) = &call.turbofish
            && let Some(GenericArgument::Type(asked)) = arguments.args.first()
        {
            self.types.push(asked.clone());
        }

        visit_mut::visit_expr_method_call_mut(self, call);
    }

    fn visit_pat_ident_mut(&mut self, pattern: &mut PatIdent) {
        self.context.take_if(|context| **context == pattern.ident);
        visit_mut::visit_pat_ident_mut(self, pattern);
    }

    fn visit_item_mut(&mut self, item: &mut Item) {
        self.has_own_names |= !matches!(item, Item::Const(_) | Item::Static(_) | Item::Fn(_));
    }

    fn visit_attribute_mut(&mut self, attribute: &mut Attribute) {
        self.has_own_names |= is_cfg(attribute);
    }
}
