//! Locates the executables that `cargo test` builds before it runs the tests.

use std::path::PathBuf;
use std::process::Command;

/// Returns a command that runs the example `name`, built with the same profile as this test.
pub fn example(name: &str) -> Command {
    let program = binary(&format!("examples/{name}"));
    assert!(
        program.exists(),
        "{} is missing: run `cargo build --workspace --examples` first",
        program.display()
    );

    Command::new(program)
}

/// Returns the path of the binary `name`, built with the same profile as this test. Cargo builds
/// only those of the test's own package.
pub fn binary(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("get the path of the test executable");
    let build = test.ancestors().find(|dir| dir.ends_with("build"));
    let build = build.expect("tests are below PROFILE/build");
    build.with_file_name(format!("{name}{}", std::env::consts::EXE_SUFFIX))
}
