//! Tests of the expansion that compile tests cannot observe: which attributes and methods it keeps.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, File, ImplItem, Item, TraitItem, parse2};

use super::*;

fn expand_to_file(block: TokenStream) -> File {
    parse2(actor(quote!(), block)).expect("the expansion is valid Rust")
}

fn attribute_strings(attributes: &[Attribute]) -> Vec<String> {
    attributes
        .iter()
        .map(|attribute| quote!(#attribute).to_string())
        .collect()
}

fn expand_documented_actor() -> File {
    expand_to_file(quote! {
        impl Counter {
            /// Adds.
            ///
            /// At once.
            #[message(idempotent)]
            #[inline]
            #[cfg(unix)]
            #[deprecated]
            async fn add(&mut self, n: u64) {}

            #[message]
            async fn get(&mut self) -> u64 { 0 }
        }
    })
}

#[test]
fn docs_are_copied_to_the_variant_and_call_method() {
    let file = expand_documented_actor();
    let docs = [
        r#"# [doc = r" Adds."]"#,
        r#"# [doc = r""]"#,
        r#"# [doc = r" At once."]"#,
    ];

    let cfg = "# [cfg (unix)]";
    let mut seen = 0;
    for item in &file.items {
        match item {
            Item::Enum(messages) => {
                let add = &messages.variants[0];
                let get = &messages.variants[1];
                assert_eq!(attribute_strings(&add.attrs), [&docs[..], &[cfg]].concat());
                assert_eq!(
                    attribute_strings(&get.attrs),
                    [r#"# [doc = "Handled by `Counter::get`."]"#]
                );

                seen += 1;
            }
            Item::Trait(calls) => {
                let TraitItem::Fn(add) = &calls.items[0] else {
                    panic!("expected a method")
                };

                let expected = [&docs[..], &[cfg, "# [deprecated]"]].concat();
                assert_eq!(attribute_strings(&add.attrs), expected);

                seen += 1;
            }
            _ => {}
        }
    }

    assert_eq!(seen, 2);
}

#[test]
fn macro_attributes_are_stripped_and_others_are_kept() {
    let file = expand_documented_actor();
    let Item::Impl(block) = &file.items[0] else {
        panic!("expected the `impl` block as the first item")
    };
    let ImplItem::Fn(add) = &block.items[0] else {
        panic!("expected a method")
    };

    let names = attribute_strings(&add.attrs);
    assert!(names.contains(&"# [inline]".to_owned()), "{names:?}");
    assert!(
        !names.iter().any(|name| name.contains("idempotent")),
        "{names:?}"
    );
}

#[test]
fn only_the_invalid_method_is_omitted() {
    let file = expand_to_file(quote! {
        impl Counter {
            #[message]
            async fn greet(&mut self, name: &str) {}

            #[message]
            async fn get(&mut self) -> u64 { 0 }
        }
    });

    let messages = file.items.iter().find_map(|item| match item {
        Item::Enum(messages) => Some(messages),
        _ => None,
    });

    let variants: Vec<_> = messages
        .unwrap()
        .variants
        .iter()
        .map(|v| v.ident.to_string())
        .collect();
    assert_eq!(variants, ["Get"]);
    assert_eq!(
        file.items
            .iter()
            .filter(|item| matches!(item, Item::Macro(_)))
            .count(),
        1
    );
}

#[test]
fn every_error_is_reported() {
    let block = quote! {
        impl Counter {
            #[message]
            async fn greet(&mut self, name: &str, title: &str) {}

            #[message]
            async fn stop(self) {}
        }
    };

    let text = actor(quote!(public), block).to_string();
    assert_eq!(text.matches("compile_error").count(), 5, "{text}");
}

#[test]
fn only_the_hooks_of_the_block_are_generated() {
    let block = quote! {
        impl Counter {
            #[stopping]
            fn flush(&mut self, reason: StopReason) {}
        }
    };

    let text = actor(quote!(), block).to_string();
    assert!(text.contains("fn stopping"), "{text}");
    for hook in ["started", "signal", "stopped", "supervision"] {
        assert!(!text.contains(&format!("fn {hook}")), "{text}");
    }
}

#[test]
fn misused_state_hook_has_one_error_that_names_the_remedy() {
    let handoff = quote!(
        #[handoff]
        fn leave(&mut self) -> u64 {
            0
        }
    );
    let takeover = quote!(
        #[takeover]
        fn arrive(&mut self, state: u64) {}
    );
    let without_state = quote!(
        #[takeover]
        fn arrive(&mut self) {}
    );

    for (hooks, remedy) in [
        (quote!(#handoff), "add a `#[takeover]` method"),
        (quote!(#takeover), "add a `#[handoff]` method"),
        (quote!(#handoff #without_state), "(&mut self, state: State)"),
    ] {
        let text = actor(quote!(), quote!(impl Counter { #hooks })).to_string();
        assert_eq!(text.matches("compile_error").count(), 1, "{text}");
        assert!(text.contains(remedy), "{text}");
    }
}
