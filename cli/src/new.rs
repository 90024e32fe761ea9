//! `greenroom new`.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use greenroom::unstable::journal::private_files;
use serde_json::json;

use crate::output::Output;

/// The manifest has another name in the template, or Cargo would not package that directory.
const FILES: [(&str, &str); 20] = [
    ("Cargo.toml", include_str!("../template/Cargo.toml.in")),
    ("README.md", include_str!("../template/README.md.in")),
    (".gitignore", include_str!("../template/gitignore")),
    ("Dockerfile", include_str!("../template/Dockerfile")),
    (".dockerignore", include_str!("../template/dockerignore")),
    ("compose.yaml", include_str!("../template/compose.yaml")),
    (
        "kubernetes.yaml",
        include_str!("../template/kubernetes.yaml"),
    ),
    ("cluster.toml", include_str!("../template/cluster.toml")),
    (
        "three-nodes.toml",
        include_str!("../template/three-nodes.toml"),
    ),
    ("schema.toml", include_str!("../template/schema.toml")),
    ("src/api.rs", include_str!("../template/src/api.rs")),
    ("src/cart.rs", include_str!("../template/src/cart.rs")),
    ("src/main.rs", include_str!("../template/src/main.rs")),
    ("src/order.rs", include_str!("../template/src/order.rs")),
    (
        "src/popularity.rs",
        include_str!("../template/src/popularity.rs"),
    ),
    (
        "src/prometheus.rs",
        include_str!("../template/src/prometheus.rs"),
    ),
    ("src/shop.rs", include_str!("../template/src/shop.rs")),
    ("src/tests.rs", include_str!("../template/src/tests.rs")),
    (
        "src/upgrade_test.rs",
        include_str!("../template/src/upgrade_test.rs"),
    ),
    (
        "src/warehouse.rs",
        include_str!("../template/src/warehouse.rs"),
    ),
];

/// The name is also that of the cluster, which is part of the name of a PostgreSQL schema.
const MAX_NAME_LEN: usize = 32;

/// The directories of Cargo's output, which a program cannot be named after.
const RESERVED_NAMES: [&str; 4] = ["build", "deps", "examples", "incremental"];

#[derive(Args)]
pub(crate) struct New {
    /// The directory to create, whose last component is the name of the service
    #[arg(value_name = "NAME")]
    directory: PathBuf,
    /// The checkout of Greenroom to depend on [default: the one from which this command was built,
    /// or else the release of the same version]
    #[arg(long, value_name = "DIRECTORY")]
    greenroom: Option<PathBuf>,
}

impl New {
    pub(crate) fn run(self, output: &Output) -> Result<()> {
        let name = self.name()?;
        let checkout = self.checkout()?;

        let directory = self.directory.display();
        fs::create_dir(&self.directory).with_context(|| {
            format!("cannot create {directory}; give a new directory in an existing one")
        })?;

        if let Err(error) = self.write(name, checkout.as_deref()) {
            // A partly written directory would make the next attempt fail.
            let _ = fs::remove_dir_all(&self.directory);
            return Err(error.context(format!("cannot write to {directory}")));
        }

        let result = json!({ "name": name, "directory": directory.to_string() });
        output.print(&result, || {
            format!(
                "created {directory}; run `cargo test` and `cargo run` there, and see README.md"
            )
        })
    }

    fn name(&self) -> Result<&str> {
        let name = self
            .directory
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();

        let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
        ensure!(
            name.len() <= MAX_NAME_LEN
                && name.starts_with(|c: char| c.is_ascii_lowercase())
                && name.chars().all(is_allowed),
            "invalid name {name:?}; use up to {MAX_NAME_LEN} lowercase letters, digits, `-` and \
             `_`, starting with a letter"
        );

        ensure!(
            !RESERVED_NAMES.contains(&name) && !name.starts_with("greenroom"),
            "the name {name:?} is reserved; choose another one"
        );

        Ok(name)
    }

    /// Returns the quoted path of the checkout to depend on, or `None` to use the release.
    fn checkout(&self) -> Result<Option<String>> {
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let checkout = self.greenroom.as_ref().unwrap_or(&own);
        let manifest = fs::read_to_string(checkout.join("Cargo.toml")).unwrap_or_default();

        let is_checkout = manifest.lines().any(|line| line == r#"name = "greenroom""#);
        if !is_checkout {
            let path = checkout.display();
            ensure!(
                self.greenroom.is_none(),
                "{path} is not the root of a checkout of Greenroom"
            );
            return Ok(None);
        }

        let path = if cfg!(windows) {
            // A canonical path would start with `\\?\`, which many build tools do not accept.
            std::path::absolute(checkout)?
        } else {
            checkout.canonicalize()?
        };

        // A JSON string is also one in TOML, in YAML and in a Dockerfile.
        Ok(Some(serde_json::to_string(&path)?))
    }

    #[expect(clippy::disallowed_methods, reason = "a token must be unpredictable")]
    fn write(&self, name: &str, checkout: Option<&str>) -> Result<()> {
        fs::create_dir(self.directory.join("src"))?;
        let previous = self.directory.join("previous");
        fs::create_dir(&previous)?;

        for (path, text) in FILES {
            let text = fill_in(text, name, checkout);
            if let Some(module) = path.strip_prefix("src/") {
                fs::write(previous.join(module), &text)?;
            }

            fs::write(self.directory.join(path), text)?;
        }

        let mut token = [0; 16];
        getrandom::fill(&mut token).map_err(|error| anyhow!("cannot create a token: {error}"))?;

        let mut file = private_files::create_file(&self.directory.join("admin.token"))?;
        Ok(writeln!(file, "{:032x}", u128::from_be_bytes(token))?)
    }
}

/// Replaces the placeholders of a `template`. The lines that mention the checkout are left out if
/// there is none.
fn fill_in(template: &str, name: &str, checkout: Option<&str>) -> String {
    let dependency = match checkout {
        Some(path) => format!("path = {path}"),
        None => format!("version = {:?}", env!("CARGO_PKG_VERSION")),
    };

    let command = match checkout {
        Some(path) => format!("--path {path}/cli"),
        None => format!("greenroom-cli --version {}", env!("CARGO_PKG_VERSION")),
    };

    // Kubernetes allows no underscore in a name, and no hyphen at its end.
    let label = name.replace('_', "-");

    let is_kept = |line: &&str| checkout.is_some() || !line.contains("@CHECKOUT");
    String::from_iter(template.split_inclusive('\n').filter(is_kept))
        .replace("@NAME@", name)
        .replace("@LABEL@", label.trim_end_matches('-'))
        .replace("@GREENROOM@", &dependency)
        .replace("@COMMAND@", &command)
        .replace(" @CHECKOUT_ONLY@", "")
        .replace("@CHECKOUT@", checkout.unwrap_or_default())
        // The template is its own previous release. A service needs a copy that stays.
        .replace(r#"#[path = "."]"#, r#"#[path = "../previous"]"#)
}
