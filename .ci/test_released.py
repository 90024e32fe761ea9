"""Tests the copy of the last release, and which entries of the changelog announce a change."""

import unittest

import compatibility
import released

CHANGELOG = """\
## Unreleased

### Upgrading

- `a::One`, `a::Two` and
  `greenroom/cron`: use `a::Step`.

### Changed

- `a::Mentioned`: is faster.

## 0.2.0 - 2027-03-01

### Upgrading

- `a::Dated`: remove the call.

## 0.1.0 - 2027-01-08

### Upgrading

- `a::Old`: remove the call.
"""


class Changelog(unittest.TestCase):
    def test_only_the_names_before_an_upgrade_step_count(self) -> None:
        self.assertEqual(released.announced(CHANGELOG, "0.2.0"), {"a::One", "a::Two", "greenroom/cron"})

    def test_a_dated_entry_counts_until_its_release_is_recorded(self) -> None:
        self.assertIn("a::Dated", released.announced(CHANGELOG, "0.1.0"))
        self.assertNotIn("a::Old", released.announced(CHANGELOG, "0.1.0"))

    def test_an_entry_without_a_step_is_refused(self) -> None:
        for rest in ["", ":", " is gone."]:
            with self.assertRaisesRegex(SystemExit, "the upgrade step"):
                released.announced(CHANGELOG.replace(": use `a::Step`.", rest), "0.2.0")

    def test_the_release_needs_its_heading(self) -> None:
        with self.assertRaisesRegex(SystemExit, "needs the heading"):
            released.announced(CHANGELOG.replace("0.2.0", "0.2.0-rc.1"), "0.2.0")


class Archive(unittest.TestCase):
    def test_it_names_its_commit_and_has_the_nested_guides(self) -> None:
        release = released.load()
        self.assertRegex(release.commit, "^[0-9a-f]{40}$")
        self.assertIn("docs/actors/first_actor.md", release.files)

    def test_its_listing_guards_the_defaults_of_constants(self) -> None:
        listing = released.load().files["api.txt"]
        breaks = compatibility.api_breaks(listing, listing.replace(" = ..\n", "\n"))
        self.assertIn("greenroom::durable::DurableEntity::STATE_VERSION", [name for name, _ in breaks])

    def test_only_the_doctests_of_a_page_are_its_blocks(self) -> None:
        infos = ["rust", "rust,ignore", "toml", "rust,no_run"]
        page = "# Title\n" + "".join(f"```{info}\ncode {number}\n```\n" for number, info in enumerate(infos))
        blocks = released.Release("", {"a.md": page}).rust_blocks()
        self.assertEqual(list(blocks), [("a.md:2", "code 0\n"), ("a.md:11", "code 3\n")])


if __name__ == "__main__":
    unittest.main()
