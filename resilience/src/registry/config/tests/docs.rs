//! Checks the settings table in `docs/resilience/registry.md` against the schema and the loader.

use super::schema::descriptions;
use super::*;

const PAGE: &str = include_str!("../../../../../docs/resilience/registry.md");

/// Returns the key, type and default in each row of the table.
fn rows() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = PAGE.lines().skip_while(|line| *line != "## Settings");
    lines.filter(|line| line.starts_with("| `")).map(|line| {
        let cells: Vec<_> = line.split('|').collect();
        [1, 2, 3].map(|column| cells[column].trim_matches([' ', '`']))
    })
}

#[test]
fn docs_and_schema_list_the_same_keys_and_defaults() {
    let mut descriptions = descriptions();
    for [path, _, default] in rows() {
        let description = descriptions.remove(path).expect(path);
        assert!(description.contains(default), "{path}: {description}");
    }
    assert_eq!(Vec::from_iter(descriptions.keys()), ["extends"]);
}

/// Returns a configuration with the required keys of `policy`, plus `overrides`.
fn config_with(policy: &str, overrides: &[(&str, &str)]) -> String {
    let is_set = |key: &str| overrides.iter().any(|(other, _)| *other == key);
    let required: &[(&str, &str)] = match policy {
        "rate_limit" => &[("permits", "5")],
        "bulkhead" => &[("max_concurrent_calls", "5")],
        "load_shed" if !is_set("target_delay") => &[("max_in_flight", "5")],
        "adaptive_concurrency" => &[("algorithm", "\"vegas\"")],
        "hedge" if !is_set("delay") => &[("quantile", "0.9")],
        _ => &[],
    };

    let missing = required.iter().filter(|(key, _)| !is_set(key));
    let lines = missing
        .chain(overrides)
        .map(|(key, value)| format!("{key} = {value}\n"));
    let section = format!("instances.shop.{policy}");
    let prefix = match policy {
        "hedge" | "retry" => "[instances.shop]\nidempotent = true\n",
        _ => "",
    };

    format!(
        "{prefix}[{}]\n{}",
        section.trim_end_matches('.'),
        lines.collect::<String>()
    )
}

#[test]
fn documented_defaults_match_actual_defaults() {
    let mut checked = 0;
    for [path, _, default] in rows().filter(|[_, _, default]| !default.is_empty()) {
        let (policy, key) = path.split_once('.').unwrap();
        let explicit = parse_shop(&config_with(policy, &[(key, default)]));
        assert_eq!(explicit, parse_shop(&config_with(policy, &[])), "{path}");
        checked += 1;
    }

    assert!(checked > 20, "expected more than 20 documented defaults");
}

#[test]
fn every_setting_affects_the_pipeline() {
    for [path, types, _] in rows() {
        let value = match types.split(", ").next().unwrap() {
            "table" => continue,
            "true" => "false",
            "integer" => "77",
            "number" => "0.7",
            "duration" => "\"777ms\"",
            _last_variant => types.rsplit(' ').next().unwrap(),
        };

        let (policy, key) = path.split_once('.').unwrap_or(("", path));
        let without = parse_shop(&config_with(policy, &[]));

        // Some values are invalid without other keys, which also shows that they are used.
        match document::parse(&"test.toml".into(), &config_with(policy, &[(key, value)])) {
            Ok(instances) => assert_ne!(instances["shop"].builder, without, "{path}"),
            Err(error) => assert!(error.to_string().starts_with("test.toml: "), "{error}"),
        }
    }
}

#[test]
fn extreme_values_do_not_panic() {
    let longest = format!("{:?}", "9999999999y".repeat(5));
    for [path, ..] in rows() {
        let (policy, key) = path.split_once('.').unwrap_or(("", path));
        for value in [
            "0",
            "4294967295",
            "1e308",
            "-inf",
            "nan",
            "\"1ns\"",
            &longest,
        ] {
            let _ = Registry::new().load_str("a.toml", &config_with(policy, &[(key, value)]));
        }
    }
}
