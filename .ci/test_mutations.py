"""Tests the mutation runner against a throwaway crate."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

RUNNER = Path(__file__).resolve().with_name("mutations")
SOURCE = """\
pub fn is_majority(votes: u32, voters: u32) -> bool {
    votes > voters / 2
}

#[test]
fn tie_loses() {
    assert!(!is_majority(2, 4), "GREENROOM_SEED=3");
}
"""


class MutationRunner(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        self.write(".gitignore", "target\n")
        self.write("Cargo.toml", '[workspace]\nmembers = ["quorum"]\n')
        self.write("quorum/Cargo.toml", '[package]\nname = "quorum"\n')
        self.write("quorum/src/lib.rs", SOURCE)
        subprocess.run("git init -q && git add .", shell=True, cwd=self.root, check=True)
        self.record("half")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def record(self, name, operator=">=", seeds=4):
        self.write(f"quorum/mutations/{name}.patch", f"test: --lib tie_loses\nseeds: {seeds}\n\n")
        self.write("quorum/src/lib.rs", SOURCE.replace(" > ", f" {operator} "))
        self.expect(f"record {name}", 0)
        self.write("quorum/src/lib.rs", SOURCE)

    def expect(self, command, status, *texts):
        result = subprocess.run(
            [RUNNER, *command.split()], cwd=self.root, text=True, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, env={**os.environ, "CARGO_TARGET_DIR": "target"},
        )
        self.assertEqual(result.returncode, status, result.stdout)
        for text in texts:
            self.assertIn(text, result.stdout)

    def test_reports_every_undetected_mutation(self):
        self.record("harmless", "!=")
        self.record("invalid", "+")
        self.record("late", seeds=3)
        self.expect("run", 1, "half: detected", "survived", "build failed", "seed 3", "3 of 4")

    def test_restores_a_file_whose_mutated_lines_occur_twice(self):
        # Git would apply a patch for the first line nowhere else.
        patch = self.root / "quorum/mutations/half.patch"
        patch.write_text(patch.read_text().replace("@@ -1,3 +1,3 @@", "@@ -2,3 +2,3 @@"))

        # The twin is where the patch expects its lines, so reversing the patch would change it.
        twin = SOURCE.split("\n\n")[0].replace(" > ", " >= ")
        source = f"mod twin {{\n{twin}\n}}\n{SOURCE}"
        self.write("quorum/src/lib.rs", source)

        self.expect("run", 0)
        copy = self.root / "target/mutations/tree/quorum/src/lib.rs"
        self.assertEqual(copy.read_text(), source)

    def test_rejects_a_failing_baseline(self):
        self.write("quorum/src/lib.rs", SOURCE.replace("(2, 4)", "(3, 4)"))
        self.expect("run", 1, "fail without a mutation")

    def test_rejects_an_empty_filter_until_it_is_renamed(self):
        self.write("quorum/src/lib.rs", SOURCE.replace("tie_loses", "no_tie"))
        self.expect("run", 1, "matches no test")
        self.expect("refresh tie_loses=no_tie", 0)
        self.expect("run", 0)

    def test_rejects_duplicate_names(self):
        self.write("other/mutations/half.patch", (self.root / "quorum/mutations/half.patch").read_text())
        self.expect("check", 1, "duplicate mutation name")

    def test_refresh_follows_renamed_moved_and_reformatted_code(self):
        self.record("second")
        self.write("quorum/src/lib.rs", "pub mod count;\n")
        self.write("quorum/src/count.rs", SOURCE.replace("votes", "acks").replace(" > ", "\n > "))
        self.expect("check", 1, "half.patch", "second.patch")
        self.expect("refresh", 0, "acks >= voters")
        self.expect("run", 0)

    def test_refresh_does_not_guess(self):
        self.write("quorum/src/lib.rs", SOURCE.replace("votes", "acks") * 2)
        self.expect("refresh", 1, "ambiguous")
        self.write("quorum/src/lib.rs", SOURCE.replace("> voters / 2", "* 2 > voters"))
        self.expect("refresh", 1, "no code resembles")


if __name__ == "__main__":
    unittest.main()
