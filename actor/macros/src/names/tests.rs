//! Tests of variant naming, and of the reserved names against the sources of `greenroom`.

use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::Span;
use quote::quote;
use syn::{ImplItem, Item, TraitItem, Type, Visibility};

use super::*;
use crate::expand;

/// Adds the path of every Rust file under `dir` to `found`.
fn collect_sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("the `greenroom` sources are in `../src`") {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

fn is_named(ty: &Type, name: &str) -> bool {
    match ty {
        Type::Path(path) => path
            .path
            .segments
            .last()
            .is_some_and(|last| last.ident == name),
        _ => false,
    }
}

/// Returns the public inherent methods of `ActorRef`, `GuardedRef` and `Pool`, and the methods of
/// `Target`, that `file` defines.
fn reference_method_names(file: &syn::File) -> Vec<String> {
    let mut names = Vec::new();
    for item in &file.items {
        match item {
            Item::Impl(block)
                if block.trait_.is_none()
                    && ["ActorRef", "GuardedRef", "Pool"]
                        .iter()
                        .any(|name| is_named(&block.self_ty, name)) =>
            {
                names.extend(block.items.iter().filter_map(|item| match item {
                    ImplItem::Fn(method) if matches!(method.vis, Visibility::Public(_)) => {
                        Some(method.sig.ident.to_string())
                    }
                    _ => None,
                }));
            }
            Item::Trait(target_trait) if target_trait.ident == "Target" => {
                names.extend(target_trait.items.iter().filter_map(|item| match item {
                    TraitItem::Fn(method) => Some(method.sig.ident.to_string()),
                    _ => None,
                }));
            }
            _ => {}
        }
    }

    names
}

#[test]
fn every_method_of_a_reference_is_reserved() {
    let mut files = Vec::new();
    collect_sources(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../src"),
        &mut files,
    );

    let mut names = Vec::new();
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let parsed = syn::parse_file(&text).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        names.extend(reference_method_names(&parsed));
    }

    for expected in ["tell", "adapt", "sink", "ask_retryable", "call_ask"] {
        assert!(
            names.iter().any(|name| name == expected),
            "`{expected}` was not found in the sources"
        );
    }

    // See `is_shadowed_by_pool`.
    let pool_methods = ["actor_ref", "broadcast", "resize", "size", "workers"];
    names.retain(|name| !pool_methods.contains(&name.as_str()));

    names.retain(|name| !RESERVED.contains(&name.as_str()));
    names.retain(|name| !RESERVED_FOR_ACTORS.contains(&name.as_str()));
    assert!(names.is_empty(), "add to RESERVED: {names:?}");
}

#[test]
fn reserved_names_are_rejected() {
    for name in RESERVED.iter().chain(RESERVED_FOR_ACTORS) {
        let method = Ident::new(name, Span::call_site());
        let block = quote!(impl Counter { #[message] async fn #method(&mut self) {} });
        let generated = expand::actor(quote!(), block).to_string();
        assert!(
            generated.contains("is reserved"),
            "expected `{name}` to be rejected"
        );
    }
}

#[test]
fn message_is_rejected_if_its_call_would_compile_as_another_method() {
    let is_rejected = |method| {
        let block = quote!(impl Image { #[message] #method });
        let generated = expand::actor(quote!(), block).to_string();
        generated.contains("compile_error")
    };

    assert!(is_rejected(quote!(
        fn resize(&mut self, width: u32) {}
    )));
    assert!(is_rejected(quote!(
        fn r#stop(&mut self) {}
    )));
    assert!(!is_rejected(quote!(
        fn resize(&mut self, width: u32, height: u32) {}
    )));
    assert!(!is_rejected(quote!(
        fn broadcast(&mut self, text: String) {}
    )));
}

#[test]
fn reserved_names_have_no_duplicates() {
    let mut names = [RESERVED, RESERVED_FOR_ACTORS].concat();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), RESERVED.len() + RESERVED_FOR_ACTORS.len());
}

#[test]
fn variants_are_named_after_methods() {
    let variant_name =
        |method: &str| variant(&syn::parse_str(method).unwrap()).map(|name| name.to_string());
    assert_eq!(variant_name("get").unwrap(), "Get");
    assert_eq!(variant_name("get_all_2").unwrap(), "GetAll2");
    assert_eq!(variant_name("r#move").unwrap(), "Move");
    assert_eq!(variant_name("_hidden").unwrap(), "Hidden");
    assert_eq!(variant_name("élan").unwrap(), "Élan");

    for invalid in ["self_", "_1", "__"] {
        assert!(variant_name(invalid).is_err(), "{invalid}");
    }
}
