//! What the compiler says to a user's mistakes, and what it takes without a warning.
//!
//! After a change of texts: `TRYBUILD=overwrite cargo test --test compile_fail`,
//! then read the difference as a user would.

#[test]
fn compile_errors_point_at_user_code() {
    // trybuild passes if its pattern matches no file.
    let has_cases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/fail"))
        .unwrap()
        .any(|entry| {
            entry
                .unwrap()
                .path()
                .extension()
                .is_some_and(|extension| extension == "rs")
        });
    assert!(has_cases, "`fail/*.rs` matches no file");
    trybuild::TestCases::new().compile_fail("fail/*.rs");
}

#[test]
fn generated_code_passes_strict_lints() {
    let status = std::process::Command::new(env!("CARGO_BIN_EXE_strict")).status();
    assert!(status.unwrap().success());
}
