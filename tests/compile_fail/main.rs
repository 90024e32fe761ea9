//! Tests the compile errors for misuse of the macros, and that valid uses produce no warnings.
//!
//! After changing a diagnostic, run `TRYBUILD=overwrite cargo test -p greenroom-compile-fail` and
//! review the diff from a user's point of view.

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
