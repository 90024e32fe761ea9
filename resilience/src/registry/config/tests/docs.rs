//! Checks that the settings table in `docs/registry.md` matches the key definitions.

use crate::registry::config::key_specs;

const PAGE: &str = include_str!("../../../../docs/registry.md");

fn row(path: &str, types: &str, default: Option<&str>, description: &str) -> String {
    let default = match default {
        Some(default) => format!("`{default}`"),
        None => String::new(),
    };
    format!("| `{path}` | {types} | {default} | {description} |")
}

#[test]
fn docs_list_every_setting_with_type_and_default() {
    let rows = key_specs::all().map(|field| {
        row(
            field.path,
            &field.expected(),
            field.default,
            field.description,
        )
    });
    let table = rows.collect::<Vec<_>>().join("\n");
    let (_, settings) = PAGE
        .split_once("# Settings")
        .expect("the page has a Settings section");
    let documented = settings.lines().filter(|line| line.starts_with("| `"));
    let documented: Vec<_> = documented.collect();
    assert!(
        documented.join("\n") == table,
        "the settings table in docs/registry.md is out of date; expected:\n{table}"
    );
}
