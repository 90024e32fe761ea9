//! Locates the example executables, which `cargo test` builds before it runs the tests.

use std::path::PathBuf;
use std::process::Command;

/// Returns a command that runs the example `name`, built with the same profile as this test.
pub fn example(name: &str) -> Command {
    let test = std::env::current_exe().expect("get the path of the test executable");
    let profile = test.parent().and_then(|deps| deps.parent());
    let dir: PathBuf = profile.expect("tests are in PROFILE/deps").join("examples");
    let program = dir.join(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    assert!(
        program.exists(),
        "{} is missing: run `cargo build --workspace --examples` first",
        program.display()
    );

    Command::new(program)
}
