//! Code style rules that neither the compiler nor clippy checks.
//!
//! Each rule is a function from a source file or manifest to a list of violations, and has a unit
//! test with input that violates it. The tests in this file run all rules over the whole workspace.

mod banned;
mod crates;
mod files;
mod fixtures;
mod formats;
mod layers;
mod logging;
mod pages;
mod source;
mod width;

use source::{Source, workspace_pages, workspace_sources};

/// Fails with all violations at once, so that one run shows every problem.
fn assert_no_violations(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

fn check(rule: impl Fn(&Source) -> Vec<String>) {
    let sources = workspace_sources();
    assert!(
        sources.len() > 50,
        "too few source files found in the workspace"
    );
    assert_no_violations(&sources.iter().flat_map(rule).collect::<Vec<_>>());
}

#[test]
fn every_file_starts_with_a_module_doc() {
    check(files::check_module_doc);
}

#[test]
fn no_file_has_a_vague_name() {
    check(files::check_file_name);
}

#[test]
fn no_line_is_too_wide() {
    check(width::check_line_width);
}

#[test]
fn no_banned_calls_are_used() {
    check(banned::check_calls);
}

#[test]
fn libraries_escape_what_they_log() {
    check(logging::check_escaping);
}

#[test]
fn examples_use_only_the_stable_api() {
    check(banned::check_unstable);
}

#[test]
fn introductory_examples_use_only_published_crates() {
    check(banned::check_copyable);
}

#[test]
fn modules_import_only_lower_layers() {
    check(layers::check_imports);
}

#[test]
fn layer_list_matches_the_modules() {
    assert_no_violations(&layers::check_layer_list(&workspace_sources()));
}

#[test]
fn remote_modules_import_only_lower_layers() {
    check(layers::check_remote_imports);
}

#[test]
fn layer_list_matches_the_remote_modules() {
    assert_no_violations(&layers::check_remote_layer_list(&workspace_sources()));
}

#[test]
fn crates_use_only_allowed_dependencies() {
    assert_no_violations(&crates::check_dependencies(&crates::manifests()));
}

#[test]
fn dependency_versions_are_inherited_from_the_workspace() {
    assert_no_violations(&crates::check_versions(&crates::manifests()));
}

#[test]
fn stored_and_wire_formats_are_unchanged() {
    assert_no_violations(&formats::check_declarations(&workspace_sources()));
}

#[test]
fn every_protocol_has_a_tested_fixture() {
    assert_no_violations(&fixtures::check_protocols(
        &workspace_sources(),
        &fixtures::names(),
    ));
}

#[test]
fn pages_read_correctly_on_a_git_host() {
    let pages = workspace_pages();
    assert!(pages.len() > 50, "too few pages found in the workspace");
    assert_no_violations(&Vec::from_iter(
        pages.iter().flat_map(pages::check_markdown),
    ));
}

#[test]
fn every_page_is_tested_and_in_the_book() {
    let pages = workspace_pages();
    let sources = workspace_sources();
    assert_no_violations(&pages::check_code_is_tested(&pages, &sources));
    assert_no_violations(&pages::check_summary(&pages));
    assert_no_violations(&pages::check_mentions(&pages, &sources));
}
