"""Tests `benches/publish` on a copy of its files, with a `cargo` that repeats the published results."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RESULTS = "benches/results/compare.json"
OUTPUTS = [RESULTS, "benches/results/sql.json", "README.md", "benches/README.md", "docs/compare.svg", "docs/savina.svg"]
INPUTS = ["benches/publish", "benches/src/chart.css", "benches/compare/Cargo.toml", "benches/compare/Cargo.lock"]
COMMIT = "git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test"
PROGRAMS = {"cargo": '[ "$1" = build ] || cat series', "erl": "echo 25", "erlc": "", "rustc": "echo rustc 1"}

# Each has a shell command that does the damage, the command under test, and a part of its error.
REFUSED = [
    ("sed -i 's/Medians of/Means of/' README.md", "publish check", "README.md: differs"),
    ("sed -i 's/publish: summary -->/& /' README.md", "publish check", "these markers"),
    ("sed -i '0,/publish: end/{/publish: end/d}' benches/README.md", "publish render", "these markers"),
    (f"sed -i 's/\"kameo\": \"/&0./' {RESULTS} && publish render", "publish check", "version of kameo"),
    (f": >{RESULTS}", "publish render", "cannot render"),
    ("sed -i '/\"erlang\"/d' series", "publish", "lacks 'erlang'"),
    ("sed -i '/pipeline5/{/\"greenroom\"/d}' series", "publish", "lacks 'greenroom in pipeline5'"),
    ("sed -i 's/retry_8/tell_16to1/' series", "publish", "no table shows `tell_16to1`"),
    ("echo false >>bin/cargo", "publish", "is unchanged"),
    ("echo touch new.rs >>bin/cargo", "publish", "must belong to a commit"),
    (f"echo {COMMIT} >>bin/cargo", "publish", "HEAD changed"),
    ("true", "CARGO_PROFILE_RELEASE_LTO=fat publish", "unset CARGO_PROFILE_RELEASE_LTO"),
]


class Publish(unittest.TestCase):
    def create_copy(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in INPUTS + OUTPUTS:
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)
        (self.root / "bin").mkdir()
        for name, script in PROGRAMS.items():
            (self.root / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        series = json.loads((ROOT / RESULTS).read_text())["series"]
        (self.root / "series").write_text("".join(json.dumps(it) + "\n" for it in series))
        self.shell(f"chmod +x bin/* && git init -q && git add . && {COMMIT}")

    def shell(self, command, status=0):
        environment = {"PATH": f"{self.root}/bin:{self.root}/benches:{os.environ['PATH']}"}
        result = subprocess.run(command, shell=True, cwd=self.root, env=environment, capture_output=True, text=True)
        self.assertEqual(result.returncode, status, result.stderr)
        return result.stderr

    def outputs(self):
        return [(self.root / name).read_bytes() for name in OUTPUTS]

    def test_measurement_is_published_with_its_commit(self):
        self.create_copy()
        self.shell("publish && publish check && grep $(git rev-parse --short=8 HEAD) README.md")

    def test_bad_input_is_refused_and_changes_nothing(self):
        for damage, command, error in REFUSED:
            with self.subTest(damage):
                self.create_copy()
                self.shell(damage)
                before = self.outputs()
                self.assertIn(error, self.shell(command, status=1))
                self.assertTrue(self.outputs() == before, "a published file changed")


if __name__ == "__main__":
    unittest.main()
