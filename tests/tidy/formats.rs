//! The declarations that define the stored and wire formats must match `formats.txt`.
//!
//! postcard identifies fields and variants by position, so a change that compiles and passes all
//! round trips can still break the previous release. Most of these types are private. Reading their
//! source covers every variant, without samples and without compiling each decoder once more.

use std::collections::BTreeSet;
use std::{env, fs};

use super::source::{Source, workspace_root};

const FILE: &str = "tests/tidy/formats.txt";

const INCLUDED: [&str; 9] = [
    "actor/src/codec/",
    "actor/src/inspect/",
    "actor/src/remote/",
    "actor/src/trace/",
    "cluster/src/",
    "durable/src/",
    "protocols/core/src/",
    "machine/src/",
    "protocols/src/",
];

const EXCLUDED: [&str; 4] = ["/config/", "/testkit", "/fuzzing.rs", "/conformance.rs"];

/// The starts of the names of message types, published actors, journals, logs and admin routes.
const NAMES: [&str; 4] = ["\"greenroom/", "\"greenroom.", "\"/v1/", "\"/peer/"];

/// The marks of the constants that are tags in keys and records, or versions.
const CONSTANTS: [&str; 6] = [
    ": u8 =",
    "CHECKSUM:",
    "FORMAT:",
    "FORMAT_PREFIX:",
    "MAGIC:",
    "VERSION:",
];

/// Reports the differences from the file. `GREENROOM_GOLDEN=write` adds lines, but removes none.
pub(crate) fn check_declarations(sources: &[Source]) -> Vec<String> {
    let path = workspace_root().join(FILE);
    let text = fs::read_to_string(&path).expect("the file is checked in");
    let recorded: BTreeSet<_> = text.lines().map(str::to_owned).collect();
    let current = declarations(sources);
    if env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write")
        && recorded.is_subset(&current)
    {
        fs::write(path, Vec::from_iter(current).join("\n") + "\n").expect("the file is writable");
        return Vec::new();
    }

    let changed = recorded.difference(&current).map(|line| {
        format!("{FILE}: this has changed; see \"Stored formats\" in CONTRIBUTING.md\n{line}")
    });
    let added = current
        .difference(&recorded)
        .map(|line| format!("{FILE}: this is new; add it with GREENROOM_GOLDEN=write\n{line}"));
    changed.chain(added).collect()
}

/// Returns one line for each declaration, which starts with its top-level module.
fn declarations(sources: &[Source]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut aliases = Vec::new();
    for source in sources {
        let Some(module) = module_of(&source.path) else {
            continue;
        };

        let lines = source.non_test_code().into_iter();
        let code = Vec::from_iter(lines.map(|(_, line)| line)).join("\n");
        let has_remote_actor = code.contains("remote = \"greenroom/");
        let mut rest = code.as_str();
        for line in code.split_inclusive('\n') {
            let items = declaration(rest.trim_start_matches(' '), has_remote_actor).into_iter();
            let items = items.chain(NAMES.iter().filter_map(|name| literal(line, name)));
            found.extend(items.map(|item| format!("{module}: {item}")));

            if without_visibility(line).starts_with("type ") {
                aliases.push((module.clone(), normalize(until(rest, &[';']))));
            }
            rest = &rest[line.len()..];
        }
    }

    aliases.retain(|(module, alias)| {
        let name = words(alias).nth(1).unwrap_or_default();
        let mut own = found.iter().filter_map(|item| item.strip_prefix(module));
        // These only share their name with a variant.
        let is_local = alias.contains("Future<") || alias.contains("Sender<");
        !is_local && own.any(|item| words(item).any(|word| word == name))
    });

    found.extend(
        aliases
            .iter()
            .map(|(module, alias)| format!("{module}: {alias}")),
    );
    found
}

fn module_of(path: &str) -> Option<String> {
    let is_included = INCLUDED.iter().any(|prefix| path.starts_with(prefix))
        && !EXCLUDED.iter().any(|part| path.contains(part));
    let (package, file) = path.split_once("/src/").filter(|_| is_included)?;
    Some(format!("{package}/{}", words(file).next()?))
}

/// Returns the serialized type, the remote message or the constant that `code` starts with.
fn declaration(code: &str, has_remote_actor: bool) -> Option<String> {
    let line = without_visibility(code.lines().next()?);
    let item = if line.starts_with("#[derive(") || line.starts_with("#[cfg_attr(") {
        let is_serde = words(until(code, &[']'])).any(|word| word.ends_with("erialize"));
        is_serde.then(|| until(code, &[';', '}']))
    } else if has_remote_actor && line.starts_with("#[message") {
        code.split('{').next()
    } else {
        let is_tag =
            line.starts_with("const ") && CONSTANTS.iter().any(|constant| line.contains(constant));
        is_tag.then(|| until(code, &[';']))
    };

    item.map(normalize)
}

fn literal(line: &str, start: &str) -> Option<String> {
    let text = line[line.find(start)?..].split('"').nth(1)?;
    Some(format!("\"{}\"", text.trim_end()))
}

/// Returns `item` on one line, without visibilities and without attributes other than serde's.
fn normalize(item: &str) -> String {
    let mut text = String::new();
    let mut rest = without_visibility(item);
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        if next == '#' {
            length = until(rest, &[']']).len();
            if let Some(start) = rest[..length].find("serde(") {
                text += &format!("#[{}]", until(&rest[start..], &[')']));
            }
        } else {
            text.push(next);
        }

        rest = without_visibility(&rest[length..]);
    }

    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    // The result must not depend on where rustfmt breaks the lines.
    let text = text.replace("( ", "(").replace("< ", "<");
    let text = text.replace(", }", " }").replace(", >", ">");
    text.replace(", )", ")").replace(" )", ")")
}

fn without_visibility(code: &str) -> &str {
    match code.starts_with("pub(") {
        true => code[until(code, &[')']).len()..].trim_start(),
        false => code.strip_prefix("pub ").unwrap_or(code),
    }
}

/// Returns `code` through the first of `ends` after which no bracket or string is open.
fn until<'a>(code: &'a str, ends: &[char]) -> &'a str {
    let mut depth = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut parts = code.split_inclusive(|character: char| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;

        if !is_quoted {
            depth += i32::from("([{".contains(character)) - i32::from(")]}".contains(character));
        }
        !is_quoted && depth == 0 && ends.contains(&character)
    });

    parts.next().unwrap_or_default()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_')
}

#[test]
fn only_changes_that_can_affect_a_format_are_reported() {
    let describe = |text: &str| declarations(&[Source::new("protocols/src/a.rs", text)]);
    let text = "const TAG: u8 = 1;\nconst NAME: &str = \"greenroom/a@1\";\ntype Term = u64;\n\
        #[derive(Serialize)]\nenum Vote { Yes, No, Late { term: Term, index: u32 } }";
    for (old, new, is_reported) in [
        ("Yes, No", "No, Yes", true),
        ("term: Term, index: u32", "index: u32, term: Term", true),
        ("Yes", "#[serde(rename = \"y\")] Yes", true),
        ("u64", "i64", true),
        ("= 1", "= 2", true),
        ("@1", "@2", true),
        ("enum", "#[non_exhaustive]\npub(crate) enum", false),
        ("Yes", "\n/// A doc.\n#[error(\"]\")]\nYes", false),
        ("u32 }", "u32,\n},\n", false),
    ] {
        let has_changed = describe(&text.replace(old, new)) != describe(text);
        assert_eq!(has_changed, is_reported, "{new}");
    }
}
