//! Collects the examples in the API reference of the internal crates, to run them as doctests here.
//!
//! They use the paths of `greenroom`. If those crates depended on it for their own doctests, each
//! of their unit tests would compile the crate twice, and all crates above it.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

const SOURCES: [&str; 4] = ["actor/src", "cluster/src", "durable/src", "protocols/src"];

/// An example with one of these words needs a large library, and so the feature `integrations`.
const INTEGRATIONS: [&str; 4] = ["::cron(", "::postgres", "raise_cluster_id", "tonic"];

fn main() -> Result<(), Box<dyn Error>> {
    env::set_current_dir("../..")?;

    let mut modules = String::new();
    for directory in SOURCES {
        println!("cargo::rerun-if-changed=../../{directory}");
        add_directory(&mut modules, Path::new(directory))?;
    }

    let output = PathBuf::from(env::var("OUT_DIR")?);
    Ok(fs::write(output.join("reference.rs"), modules)?)
}

fn add_directory(modules: &mut String, directory: &Path) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            add_directory(modules, &path)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            add_modules(modules, &path)?;
        }
    }

    Ok(())
}

/// Adds an empty module for each doc comment in `path` that has an example. The module has that
/// comment, and is named after its file and line, so a failure says where the example is.
fn add_modules(modules: &mut String, path: &Path) -> Result<(), Box<dyn Error>> {
    let source = fs::read_to_string(path)?;
    let lines: Vec<_> = source.lines().map(doc_text).zip(1..).collect();
    let file = path
        .with_extension("")
        .to_string_lossy()
        .replace(['/', '\\'], "_");

    for comment in lines.chunk_by(|(line, _), (next, _)| line.is_some() && next.is_some()) {
        let text = Vec::from_iter(comment.iter().filter_map(|(text, _)| *text)).join("\n");
        let Some((_, examples)) = text.split_once("```") else {
            continue;
        };

        if INTEGRATIONS.iter().any(|word| examples.contains(word)) {
            writeln!(modules, "#[cfg(feature = \"integrations\")]")?;
        }
        let (_, line) = comment[0];
        writeln!(modules, "#[doc = {text:?}]\nmod {file}_line_{line} {{}}")?;
    }

    Ok(())
}

/// Returns the text of `line` if it is part of a doc comment.
fn doc_text(line: &str) -> Option<&str> {
    let line = line.trim_start();
    line.strip_prefix("///")
        .or_else(|| line.strip_prefix("//!"))
}
