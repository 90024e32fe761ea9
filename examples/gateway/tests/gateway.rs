//! Runs the `gateway` example, which checks its own responses.

use greenroom_support::programs;

#[test]
fn all_protocols_pass_the_checks() {
    let output = programs::example("gateway").arg("--headless").output();
    let output = output.expect("run the example");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");

    let summary = "gateway: all checks passed\n";
    assert!(stdout.ends_with(summary), "{stdout}");
}
