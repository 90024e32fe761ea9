"""The last release, and the incompatible changes since then that the changelog announces.

  python3 .ci/released.py COMMIT   record COMMIT as the last release

`released.tar.gz` has the API listing, the manifests, the guides and the template of that release, and
names its commit. With this copy the checks need no history, which a shallow clone lacks.
"""

import re
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
ARCHIVE = ROOT / ".ci/released.tar.gz"
MANIFESTS = ["Cargo.toml", "resilience/Cargo.toml"]
PAGES = ["README.md", "resilience/README.md", "docs/*.md"]

# The tutorial shows excerpts of this program.
TEMPLATE = "cli/template/src"

RUST_BLOCK = re.compile(r"^ *```rust(?P<attributes>[^\n]*)\n(?P<code>.*?)^ *```$", re.M | re.S)
UPGRADING = re.compile(r"^### Upgrading\n(.*?)(?=^#{1,3} |\Z)", re.M | re.S)
LIST_ITEM = re.compile(r"^- (.*(?:\n  .*)*)", re.M)
NAMES_AND_STEP = re.compile(r"(`[^`]+`(?:(?:,| and|, and) `[^`]+`)*): \S")


@dataclass(frozen=True)
class Release:
    commit: str
    # The text of each file, by its path in the repository.
    files: dict[str, str]

    @property
    def version(self) -> str:
        return tomllib.loads(self.files["Cargo.toml"])["workspace"]["package"]["version"]

    def rust_blocks(self) -> Iterator[tuple[str, str]]:
        """Yields the place, as `PAGE:LINE`, and the code of each block that is a doctest."""
        for page, text in self.files.items():
            for block in RUST_BLOCK.finditer(text) if page.endswith(".md") else []:
                line = text.count("\n", 0, block.start()) + 1
                if not re.search("ignore|compile_fail", block["attributes"]):
                    yield f"{page}:{line}", block["code"]

    def __str__(self) -> str:
        return f"{self.version} ({self.commit[:8]})"


def load() -> Release:
    with tarfile.open(ARCHIVE) as archive:
        files = {member.name: file.read().decode() for member in archive if (file := archive.extractfile(member))}
        # `git archive` writes the commit into this header.
        return Release(archive.pax_headers["comment"], files)


def announced(changelog: str, version: str) -> set[str]:
    """Returns the names that have an upgrade step in the entries after the release `version`."""
    heading = re.search(rf"^## {re.escape(version)}( |$)", changelog, re.M)
    if not heading:
        sys.exit(f'error: CHANGELOG.md needs the heading "## {version} - YYYY-MM-DD" for the last release')

    names = set()
    for section in UPGRADING.findall(changelog[: heading.start()]):
        for item in LIST_ITEM.findall(section):
            entry = NAMES_AND_STEP.match(" ".join(item.split()))
            if not entry:
                sys.exit(f'error: in CHANGELOG.md, write this entry as "- `NAME`, `NAME`: the upgrade step"\n- {item}')
            names.update(re.findall("`([^`]+)`", entry[1]))
    return names


def record(commit: str) -> None:
    paths = ["api.txt", *MANIFESTS, *PAGES, TEMPLATE]
    subprocess.run(["git", "archive", "-9", "--output", ARCHIVE, commit, *paths], cwd=ROOT, check=True)
    print(f"the last release is now {load()}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    record(sys.argv[1])
