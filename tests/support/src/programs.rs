//! Finds the examples as programs: `cargo test` builds them before it runs tests.

use std::path::PathBuf;
use std::process::Command;

/// The program of an example, of the same profile as this test.
pub fn example(name: &str) -> Command {
    let test = std::env::current_exe().expect("a test knows its own path");
    let profile = test.parent().and_then(|deps| deps.parent());
    let dir: PathBuf = profile.expect("tests lie in PROFILE/deps").join("examples");
    let program = dir.join(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    assert!(
        program.exists(),
        "{} is missing: run `cargo build --examples` first",
        program.display()
    );
    Command::new(program)
}
