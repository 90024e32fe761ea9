"""Tests `benches/publish` on a copy of its files, with a `cargo` that repeats the published results."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RESULTS = "benches/results/actors.json"
OUTPUTS = ["README.md", "benches/README.md", "benches/features.md", "benches/gossip.md", "benches/services.md"]
OUTPUTS += [path.relative_to(ROOT) for path in ROOT.glob("docs/*.svg")]
OUTPUTS += [path.relative_to(ROOT) for path in ROOT.glob("benches/results/*.json")]
INPUTS = ["publish", "chart.css", "compare/Cargo.toml", "compare/Cargo.lock", "restate/package.json"]
COMMIT = "git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test"
PROGRAMS = {
    "cargo": 'for last; do :; done; case "$*" in *--json) cat actors;; *--save*) cp sql "$last";; esac',
    "erl": "echo 25",
    "etcd": "false",
    "pgbench": "echo pgbench 15",
    "rustc": "echo rustc 1",
    "sync": "",
}

# Each has a shell command that does the damage, the command under test, and a part of its error.
REFUSED = [
    ("sed -i 's/Medians of/Means of/' README.md", "publish check", "README.md: differs"),
    ("sed -i 's/publish: summary -->/& /' README.md", "publish check", "these markers"),
    ("sed -i '0,/publish: end/{/publish: end/d}' benches/README.md", "publish render", "these markers"),
    (f"sed -i 's/\"kameo\": \"/&0./' {RESULTS} && publish render", "publish check", "version of kameo"),
    (f": >{RESULTS}", "publish render", "cannot publish"),
    ("sed -i /erlang/d actors", "publish actors", "lack 'erlang'"),
    ("sed -i '/spawn/{/greenroom/d}' actors", "publish actors", "lack 'greenroom'"),
    ("sed -i s/wal_bytes/wal/ sql", "publish sql", "lack 'wal_bytes'"),
    (": >sql", "publish sql", "no results"),
    ("echo false >>bin/cargo", "publish actors", "is unchanged"),
    ("echo touch new.rs >>bin/cargo", "publish actors", "must belong to a commit"),
    (f"echo {COMMIT} >>bin/cargo", "publish actors", "HEAD changed"),
    ("true", "CARGO_PROFILE_RELEASE_LTO=fat publish", "unset CARGO_PROFILE_RELEASE_LTO"),
]


class Publish(unittest.TestCase):
    def create_copy(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in [f"benches/{file}" for file in INPUTS] + OUTPUTS:
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)
        (self.root / "bin").mkdir()
        for name, script in PROGRAMS.items():
            (self.root / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        for group in ["actors", "sql"]:
            rows = json.loads((ROOT / RESULTS).with_stem(group).read_text())["rows"]
            (self.root / group).write_text("".join(json.dumps(row) + "\n" for row in rows))
        self.shell(f"chmod +x bin/* && git init -q && git add . && {COMMIT}")

    def shell(self, command, status=0):
        environment = {"PATH": f"{self.root}/bin:{self.root}/benches:{os.environ['PATH']}"}
        result = subprocess.run(command, shell=True, cwd=self.root, env=environment, capture_output=True, text=True)
        self.assertEqual(result.returncode, status, result.stderr)
        return result.stderr

    def outputs(self):
        return [(self.root / name).read_bytes() for name in OUTPUTS]

    def test_groups_are_published_with_their_commit_although_another_fails(self):
        self.create_copy()
        self.assertIn("`benches/publish etcd`", self.shell("publish actors etcd sql", status=1))
        self.shell("publish check")
        for page in ["README.md", "benches/README.md", "benches/services.md", "docs/compare.svg"]:
            self.shell(f"grep $(git rev-parse --short=8 HEAD) {page}")

    def test_losses_and_failed_requests_are_shown(self):
        self.create_copy()
        self.shell("""sed -i '/pingpong.*greenroom/s/}/, "ns_per_op": 1e9}/' actors""")
        self.shell("""sed -i 's/}/, "failed": 7}/' sql && publish actors sql""")
        self.shell("grep '`pingpong`: 1,000 ms against' benches/README.md")
        self.shell("grep 'Failed requests' benches/services.md")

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
