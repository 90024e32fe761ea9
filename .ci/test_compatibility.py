"""Tests which changes of the API count as incompatible."""

import re
import unittest

import released
from compatibility import Manifest, api_breaks, dependency_breaks, feature_breaks

LISTING = """\
# The stable API.
Actor trait: Send
Actor::NAME const: &str = ..
Actor::handle fn<M: Send>(&mut self, M) (required)
Actor::started fn(&mut self)
Error enum #[non_exhaustive]
Error::Full variant
Error::Full::len field: usize
Info struct #[non_exhaustive]
Key trait: Sealed
Pair struct<A, B>
Pair::first field: A
Ref impl<M> Send for Ref<M> where M: Send
Ref impl<M> Stream for Ref<M> { Item = M }
Ref struct<M> { .. }
Ref::ask fn<R, F: Fn(R) -> M>(&self, F) -> R where R: ?Sized + Send in impl<M: Send> Ref<M>
Vote enum
Vote impl Clone + From<(u8, u8)> + Send
Vote::Yes variant
Vote::id const fn(self) -> u8
prelude::Vote = Vote
reexports::axum = axum
retry fn()
retry::Config struct { .. }
"""


class Listings(unittest.TestCase):
    def expect(self, listing: str, *paths: str) -> None:
        names = {name.removeprefix("greenroom::") for name, _ in api_breaks(LISTING, listing)}
        self.assertEqual(names, set(paths))

    def replace(self, old: str, new: str, *paths: str) -> None:
        self.assertIn(old, LISTING)
        self.expect(LISTING.replace(old, new), *paths)

    def add(self, line: str, *paths: str) -> None:
        self.expect(LISTING + line, *paths)

    def remove(self, text: str, *paths: str) -> None:
        self.expect("\n".join(line for line in LISTING.splitlines() if text not in line), *paths)

    def test_the_release_is_compatible_with_itself(self) -> None:
        listing = released.load().files["api.txt"]
        self.assertEqual(api_breaks(listing, listing), [])

    def test_new_items_methods_and_aliases_are_compatible(self) -> None:
        self.add("Pool enum\nPool::Empty variant\nVote::is_yes fn(self) -> bool\nprelude::Ref = Ref")

    def test_a_removed_item_is_reported_without_its_members_and_aliases(self) -> None:
        self.remove("Vote", "Vote")

    def test_a_removed_member_breaks(self) -> None:
        self.remove("Ref::ask", "Ref::ask")
        self.remove("Full::len", "Error::Full::len")

    def test_a_module_is_no_member_of_a_function_of_its_name(self) -> None:
        self.remove("retry", "retry", "retry::Config")

    def test_an_alias_must_keep_its_item(self) -> None:
        self.remove("prelude::Vote", "prelude::Vote")
        self.replace("= Vote", "= Info", "prelude::Vote")
        self.remove("axum", "reexports::axum")

    def test_an_item_can_move_if_its_old_path_remains(self) -> None:
        moved = LISTING.replace("\nVote", "\nvoting::Vote").replace("= Vote", "= voting::Vote")
        self.expect(moved + "Vote = voting::Vote")
        self.expect(moved + "Vote = voting::Vote\nvoting::Vote::No variant", "Vote::No")
        self.expect(moved, "Vote")

    def test_a_type_can_only_gain_traits(self) -> None:
        self.replace("impl Clone + ", "impl Clone + Copy + ")
        self.replace("impl Clone + ", "impl ", "Vote")
        self.remove("Send for Ref", "Ref")

    def test_a_changed_type_breaks(self) -> None:
        self.replace("-> u8", "-> u16", "Vote::id")
        self.replace("field: usize", "field: u64", "Error::Full::len")
        self.replace("Item = M", "Item = Box<M>", "Ref")

    def test_generic_parameters_can_be_renamed_but_not_reordered(self) -> None:
        self.expect(re.sub(r"\bM\b", "Message", LISTING))
        self.replace("<A, B>\nPair::first field: A", "<L, R>\nPair::first field: L")
        self.replace("struct<A, B>", "struct<B, A>", "Pair::first")
        self.replace("fn<R, F: Fn(R) -> M>", "fn<F: Fn(R) -> M, R>", "Ref::ask")

    def test_bounds_can_be_moved_or_dropped_but_not_added(self) -> None:
        self.replace("impl<M: Send> Ref<M>", "impl<M> Ref<M> where M: Send")
        self.replace(" where M: Send", "")
        self.replace("where M: Send", "where M: Send + Sync", "Ref")
        self.replace("impl<M: Send> Ref", "impl<M: Send + Sync> Ref", "Ref::ask")

    def test_unsized_types_can_only_become_allowed(self) -> None:
        self.replace("impl<M: Send> Ref", "impl<M: ?Sized + Send> Ref")
        self.replace("?Sized + ", "", "Ref::ask")

    def test_a_function_can_only_become_const(self) -> None:
        self.replace("retry fn", "retry const fn")
        self.replace("const fn", "fn", "Vote::id")

    def test_only_a_type_that_is_not_exhaustive_can_grow(self) -> None:
        self.add("Error::Closed variant\nInfo::id field: u64\nRef::id field: u64")
        self.add("Vote::No variant", "Vote::No")
        self.add("Pair::second field: B", "Pair::second")
        self.add("Error::Full::limit field: usize", "Error::Full::limit")

    def test_an_exhaustive_type_must_stay_so(self) -> None:
        self.replace("Vote enum", "Vote enum #[non_exhaustive]", "Vote")
        self.replace("struct<A, B>", "struct<A, B> { .. }", "Pair")
        self.replace("Info struct #[non_exhaustive]", "Info struct { .. }")

    def test_a_new_item_of_a_trait_needs_a_default(self) -> None:
        self.add("Actor::stopped fn(&mut self)\nActor::VERSION const: u32 = ..")
        self.add("Actor::stopped fn(&mut self) (required)", "Actor::stopped")
        self.add("Actor::VERSION const: u32", "Actor::VERSION")
        self.add("Actor::Msg type: Send", "Actor::Msg")

    def test_a_sealed_trait_can_gain_any_item(self) -> None:
        self.add("Key::hash fn(&self) -> u64 (required)")

    def test_a_trait_keeps_its_defaults_and_bounds(self) -> None:
        self.replace(" (required)", "")
        self.replace("started fn(&mut self)", "started fn(&mut self) (required)", "Actor::started")
        self.replace("&str = ..", "&str", "Actor::NAME")
        self.replace("fn<M: Send>", "fn<M>", "Actor::handle")
        self.replace("trait: Send", "trait: Send + Sync", "Actor")


def with_features(**features: list[str]) -> Manifest:
    return {"package": {"name": "greenroom"}, "features": features}


def with_axum(dependency: str | dict[str, str]) -> Manifest:
    return {"workspace": {"dependencies": {"axum": dependency}}}


class Manifests(unittest.TestCase):
    def test_a_public_feature_must_remain(self) -> None:
        old = with_features(cron=[], unstable=[])
        self.assertEqual(list(feature_breaks(old, with_features(dns=[]))), [("greenroom/cron", "is gone")])

    def test_a_feature_must_keep_enabling_others(self) -> None:
        old = with_features(cluster=["remote", "dep:old"], remote=[])
        indirect = with_features(cluster=["protocols", "dep:new"], protocols=["remote"], remote=[])
        self.assertEqual(list(feature_breaks(old, indirect)), [])

        breaks = feature_breaks(old, with_features(cluster=[], remote=[]))
        self.assertEqual(list(breaks), [("greenroom/cluster", "no longer enables remote")])

    def test_a_reexported_crate_must_stay_compatible(self) -> None:
        for old, new, count in [("0.8.1", "0.8.9", 0), ("1.2.0", "~1.3", 0), ("0.8.1", "0.9.0", 1), ("1.2", "2.0", 1)]:
            breaks = dependency_breaks(LISTING, with_axum(old), with_axum({"version": new}))
            self.assertEqual(len(list(breaks)), count, f"from {old} to {new}")


if __name__ == "__main__":
    unittest.main()
