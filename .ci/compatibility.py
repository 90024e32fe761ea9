"""Finds the changes between two versions of the API that can break a user's build, for `.ci/api`.

It compares the text of `api.txt` and the manifests. A changed signature counts as incompatible,
unless it only renames parameters, drops bounds or promises more, such as `const` or a default.

The listing does not show which feature an item needs, the value of a constant, or whether a trait
is dyn compatible, so a change to those is not found.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

Manifest = dict[str, Any]

FACADE = "greenroom"
# Any release can change these.
INTERNAL_FEATURES = {"parsing", "unstable"}
KINDS_WITH_MEMBERS = {"struct", "enum", "variant", "trait"}


class Break(NamedTuple):
    """An incompatible change, with the name under which the changelog must list it."""

    name: str
    reason: str


def mask(text: str) -> str:
    """Replaces what is inside brackets with as many dots, so that a search finds only the top level."""
    masked = []
    depth = 0
    for character in text.replace("->", "--"):
        depth -= character in ">)]}"
        masked.append("." if depth else character)
        depth += character in "<([{"
    return "".join(masked)


def partition(text: str, separator: str) -> tuple[str, str]:
    """Splits `text` at the first `separator` outside brackets, if it has one."""
    index = mask(text).find(separator)
    return (text, "") if index < 0 else (text[:index], text[index + len(separator) :])


def split(text: str, separator: str) -> Iterator[str]:
    while text:
        part, text = partition(text, separator)
        yield part


def take_generics(text: str) -> tuple[str, list[str], list[str]]:
    """Returns `text` without the bounds of its generic parameters, their names, and those bounds."""
    text, where = partition(text, " where ")
    predicates = list(split(where, ", "))
    brackets = re.match(r"[a-z ]+<(\.*)>", mask(text))
    if not brackets:
        return text, [], predicates

    start, end = brackets.span(1)
    names = []
    parameters = []
    for parameter in split(text[start:end], ", "):
        declared, default = partition(parameter, " = ")
        name, bounds = partition(declared, ": ")
        names.append(name.removeprefix("const "))
        if name.startswith("const "):
            parameters.append(parameter)
        else:
            parameters.append(f"{name} = {default}" if default else name)
            predicates.append(f"{name}: {bounds}")

    # A user cannot name the parameters of an `impl`, so their order does not matter.
    if text.startswith("impl"):
        return f"impl{text[end + 1 :]}", names, predicates
    return text[:start] + ", ".join(parameters) + text[end:], names, predicates


@dataclass(frozen=True)
class Signature:
    """A line of the listing, without its path."""

    text: str
    kind: str
    # The names of the generic parameters in scope.
    parameters: tuple[str, ...]
    # The text without its bounds and flags, and with numbers for the generic parameters.
    shape: str
    # Pairs of a type and one of its bounds.
    bounds: frozenset[tuple[str, str]]
    is_const: bool
    # Whether it is `#[non_exhaustive]` or has a private field.
    can_grow: bool
    # Whether an implementation must define it, if it is in a trait.
    is_required: bool

    @classmethod
    def parse(cls, text: str, inherited: tuple[str, ...] = ()) -> "Signature":
        """Parses a line. `inherited` has the generic parameters of the type or trait that it is in."""
        plain = re.sub(r"^const (?=async|fn)| #\[non_exhaustive\]| \{ \.\. \}| \(required\)| = \.\.$", "", text)
        kind = re.split(r"\W", plain.removeprefix("async "))[0]

        item, block = partition(plain, " in ")
        item, associated_types = partition(item, " {")
        item, item_names, item_predicates = take_generics(item)
        block, block_names, block_predicates = take_generics(block)
        names = (*(block_names if block else inherited), *item_names)
        shape = f"{item} in {block} with {associated_types}"

        # A field or a trait's method can depend on any parameter of its owner, so those keep their
        # positions. The others are numbered in the order in which they appear.
        numbers = {} if block else {name: number for number, name in enumerate(inherited)}

        def rename(word: re.Match[str]) -> str:
            return f"${numbers.setdefault(word[0], len(numbers))}" if word[0] in names else word[0]

        def anonymize(part: str) -> str:
            return re.sub(r"(?<![\w:])'?\w+", rename, part)

        shape = anonymize(shape)
        bounds = set()
        for predicate in item_predicates + block_predicates:
            subject, limits = partition(anonymize(predicate), ": ")
            bounds |= {(subject, bound) for bound in split(limits, " + ")}

        return cls(
            text=text,
            kind=kind,
            parameters=names,
            shape=shape,
            bounds=frozenset(bounds),
            is_const=text.startswith("const "),
            can_grow="#[non_exhaustive]" in text or "{ .. }" in text,
            is_required="(required)" in text or kind == "type" or (kind == "const" and not text.endswith(" = ..")),
        )

    def can_replace(self, old: "Signature", *, is_implemented_by_users: bool) -> bool:
        if self.shape != old.shape or (old.is_const and not self.is_const) or (self.can_grow and not old.can_grow):
            return False
        # An implementation repeats the bounds, so they can be neither added nor dropped.
        if is_implemented_by_users:
            return self.bounds == old.bounds and (old.is_required or not self.is_required)

        # `?Sized` is the only bound that accepts more types.
        adds_bound = any(bound != "?Sized" for _, bound in self.bounds - old.bounds)
        needs_sized = any(bound == "?Sized" for _, bound in old.bounds - self.bounds)
        return not adds_bound and not needs_sized


class Listing:
    """The contents of `api.txt`. An item is listed under one path, and its other paths are aliases."""

    def __init__(self, text: str) -> None:
        # A path can have several declarations, such as a field and a method.
        self.declarations: dict[str, list[Signature]] = {}
        self.impls: dict[str, list[Signature]] = defaultdict(list)
        self.aliases: dict[str, str] = {}
        # The names of the fields, variants and associated items of each type.
        self.members: dict[str, set[str]] = defaultdict(set)

        # The order puts a type before its members.
        for line in sorted(text.splitlines()):
            if line and not line.startswith("#"):
                self.add(*line.split(" ", 1))

    def add(self, path: str, text: str) -> None:
        parent, _, name = path.rpartition("::")
        if text.startswith("= "):
            self.aliases[path] = text.removeprefix("= ")
        elif text.startswith("impl ") and " for " not in mask(text):
            traits = split(text.removeprefix("impl "), " + ")
            self.impls[path] += [Signature.parse(f"impl {trait} for {name}") for trait in traits]
        elif text.startswith("impl"):
            self.impls[path].append(Signature.parse(text))
        else:
            owner = self.container(parent)
            self.declarations.setdefault(path, []).append(Signature.parse(text, owner.parameters if owner else ()))
            if owner:
                self.members[parent].add(name)

    def container(self, path: str) -> Signature | None:
        """Returns the declaration at `path` that can have members, if there is one."""
        return next((item for item in self.declarations.get(path, []) if item.kind in KINDS_WITH_MEMBERS), None)

    def items(self) -> Iterator[str]:
        return (path for path in self.declarations if not self.container(path.rpartition("::")[0]))

    def resolve(self, path: str) -> str | None:
        """Returns the path under which the item at `path` is listed, or its path in a foreign crate."""
        return path if path in self.declarations else self.aliases.get(path)

    def foreign_crates(self) -> dict[str, str]:
        return {path: target for path, target in self.aliases.items() if target not in self.declarations}


class Comparison:
    def __init__(self, old: Listing, new: Listing) -> None:
        self.old = old
        self.new = new

    def breaks(self) -> Iterator[Break]:
        for path in self.old.items():
            yield from self.check_item(path)
        for path, target in self.old.foreign_crates().items():
            if self.new.resolve(path) != target:
                yield Break(path, f"no longer re-exports `{target}`")

    def check_item(self, path: str) -> Iterator[Break]:
        aliases = [alias for alias, target in self.old.aliases.items() if target == path]
        targets = {old_path: self.new.resolve(old_path) for old_path in [path, *aliases]}
        current = next(filter(None, targets.values()), None)
        # One entry in the changelog is enough for an item, with its aliases and members.
        if current is None:
            yield Break(path, "is gone")
            return

        for old_path, target in targets.items():
            if target != current:
                yield Break(old_path, f"is no longer the same item as `{current}`" if target else "is gone")
        yield from self.check_declarations(path, current, is_implemented_by_users=False)

    def check_declarations(self, path: str, current: str, *, is_implemented_by_users: bool) -> Iterator[Break]:
        """Compares what was listed at `path` with what is listed at `current`, including the members."""
        if current not in self.new.declarations:
            yield Break(path, "is gone")
            return

        owner = self.old.container(path)
        if owner and owner.kind == "trait":
            is_implemented_by_users = not re.search(r"\bSealed", owner.text)

        declarations = self.new.declarations[current]
        for old in self.old.declarations[path]:
            if not any(new.can_replace(old, is_implemented_by_users=is_implemented_by_users) for new in declarations):
                yield Break(path, f"was `{old.text}`, and is `{'` and `'.join(new.text for new in declarations)}`")
        for old in self.old.impls[path]:
            if not any(new.can_replace(old, is_implemented_by_users=False) for new in self.new.impls[current]):
                yield Break(path, f"no longer has `{old.text}`")

        for name in self.old.members[path]:
            yield from self.check_declarations(
                f"{path}::{name}", f"{current}::{name}", is_implemented_by_users=is_implemented_by_users
            )
        if owner and not owner.can_grow:
            yield from self.check_additions(path, current, is_implemented_by_users=is_implemented_by_users)

    def check_additions(self, path: str, current: str, *, is_implemented_by_users: bool) -> Iterator[Break]:
        """Finds the new members that a user's pattern, literal or implementation would lack."""
        for name in self.new.members[current]:
            member = f"{path}::{name}"
            old_kinds = {old.kind for old in self.old.declarations.get(member, [])}
            for new in self.new.declarations[f"{current}::{name}"]:
                if new.kind in old_kinds:
                    continue
                if new.kind in ("field", "variant"):
                    yield Break(member, f"is a new {new.kind} of an exhaustive type")
                elif is_implemented_by_users and new.is_required:
                    yield Break(member, "is a new item of a trait, and has no default")


def api_breaks(old_listing: str, new_listing: str) -> list[Break]:
    breaks = Comparison(Listing(old_listing), Listing(new_listing)).breaks()
    return sorted(Break(f"{FACADE}::{path}", reason) for path, reason in breaks)


def enabled_by(feature: str, features: dict[str, list[str]]) -> set[str]:
    """Returns `feature`, and the features of the same crate that it enables."""
    enabled = set()
    pending = [feature]
    while pending:
        name = pending.pop()
        if name in features and name not in enabled:
            enabled.add(name)
            pending += features[name]
    return enabled


def feature_breaks(old: Manifest, new: Manifest) -> Iterator[Break]:
    """Finds the features that are gone, or that no longer enable another one."""
    for feature in sorted(old["features"].keys() - INTERNAL_FEATURES):
        name = f"{old['package']['name']}/{feature}"
        lost = enabled_by(feature, old["features"]) - enabled_by(feature, new["features"]) - INTERNAL_FEATURES
        if feature in lost:
            yield Break(name, "is gone")
        elif lost:
            yield Break(name, f"no longer enables {', '.join(sorted(lost))}")


def compatible_series(manifest: Manifest, crate: str) -> str | None:
    """Returns the part of a dependency's version that compatible releases share, such as `1` or `0.8`."""
    for name, dependency in manifest["workspace"]["dependencies"].items():
        if name.replace("-", "_") == crate:
            requirement = dependency if isinstance(dependency, str) else dependency["version"]
            series = re.search(r"(0\.)*\d+", requirement)
            return series[0] if series else requirement
    return None


def dependency_breaks(old_listing: str, old: Manifest, new: Manifest) -> Iterator[Break]:
    """Finds the re-exported crates that have moved to an incompatible version."""
    for path, crate in Listing(old_listing).foreign_crates().items():
        before = compatible_series(old, crate)
        after = compatible_series(new, crate)
        if after and after != before:
            yield Break(f"{FACADE}::{path}", f"was version {before}, and is version {after}")
