"""Parsing and resolution of the names of units, instances and runs. Pure.

    main/web        a unit: its app and its own name
    main/web.2      an instance of it; a unit without `instances:` has one, with the unit's name
    main/web.2#17   a run of that instance
    web.2@edge-1    the same on another node of the platform; names of this node have no `@`

A short form resolves to a unit or one of its instances: `web`, `web.2`, `main/we`, `we.2`, `shop/web`. Commands, API
requests and sessions share one rule: an exact match wins over a prefix, and the app `main` over other apps. A name that
still matches several units is rejected.

A name without `@` is resolved on this node first, and then includes the unit of that name on all other nodes. Other
nodes are searched only if nothing matches here, so a name keeps its meaning when a node joins or is unavailable.

Scripts outlive units. In requests that make changes, the name of a removed unit therefore never matches as a prefix
(`was_unit`): `hw stop db` must not stop `db-backup`.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
lazy from difflib import get_close_matches

from headworks.errors import NotFound, Refused

DEFAULT_APP = "main/"
EVERY = "every"  # in place of a node: `web@every`
LISTED_MAX = 8
CANDIDATES_MAX = 50
DEFAULT_HINT = "list units with `hw ps`"
WILDCARD_HINT = "wildcards are not supported; name each unit, or select units with `--label` or `--app`"


def split_node(name: str) -> tuple[str, str]:
    """`main/web.2#17` and `edge-1` for `main/web.2#17@edge-1`. The node is empty for local names."""
    if (at := name.find("@", 1)) < 0:
        return name, ""
    node, separator, run = name[at + 1 :].partition("#")  # also accept `web@edge-1#17`
    return name[:at] + separator + run, node


def on_node(name: str, node: str) -> str:
    """`main/web.2@edge-1`."""
    return f"{name}@{node}" if node else name


def instance_of(run: str) -> str:
    """`main/web.2` for `main/web.2#17`. An instance name is returned unchanged."""
    name, _, rest = run.partition("#")
    return name + rest[rest.find("@") :] if "@" in rest else name


def unit_of(name: str) -> str:
    """`main/web` for `main/web.2` and `main/web.2#17`."""
    return split_instance(name)[0]


def is_instance(text: str) -> bool:
    """Whether this is a valid instance name, such as `main/web.2`. Validates untrusted names for use in paths."""
    if "@" in text:
        return False
    unit, number = split_instance(text)
    parts = unit.split("/")
    is_well_formed = len(parts) == 2 and all(part.replace("-", "a").replace("_", "a").isalnum() for part in parts)
    return is_well_formed and unit.isascii() and "#" not in text and (not number or number.isdecimal())


def number_of(name: str) -> int | None:
    """2 for `main/web.2`; None without a number."""
    number = split_instance(name)[1]
    return int(number) if number else None


def split_run(run: str) -> tuple[str, str]:
    """`main/web.2` and `17` for `main/web.2#17`. The part after `#` is not validated."""
    return instance_of(run), run.partition("#")[2].partition("@")[0]


def run_number(run: str) -> int:
    """17 for `main/web.2#17`. Raises Refused if the name is not a run ID."""
    number = split_run(run)[1]
    if not number.isdecimal():
        raise Refused(f"cannot use {run!r} as a run ID", hint="use the form main/web.1#12")
    return int(number)


def app_of(name: str) -> str:
    """`main` for `main/web.2`."""
    return name.partition("/")[0]


def without_app(name: str) -> str:
    """`web.2` for `main/web.2`."""
    return name.partition("/")[2]


def split_app(name: str) -> tuple[str, str]:
    """`main` and `web.2` for `main/web.2`."""
    app, _, rest = name.partition("/")
    return app, rest


def spellings(name: str) -> set[str]:
    """All names that match a run or instance: `main/web.2#17`, `main/web.2`, `main/web`, `web.2` and `web`."""
    instance, unit = instance_of(name), unit_of(name)
    return {name, instance, unit, without_app(instance), without_app(unit)}


def short(name: str) -> str:
    """The display form of a name, which omits the app `main`."""
    return name.removeprefix(DEFAULT_APP)


def short_names(text: str) -> str:
    """Shorten all unit names in a sentence."""
    return short(text.replace(f" {DEFAULT_APP}", " "))


def split_instance(name: str) -> tuple[str, str]:
    """Split into unit and instance number, which may be empty. Unit names contain no dots."""
    instance = instance_of(name)
    if "@" in instance[1:]:
        (unit, number), node = split_instance((parts := split_node(instance))[0]), parts[1]
        return on_node(unit, node), number
    unit, dot, number = instance.rpartition(".")
    return (unit, number) if dot and number.isdecimal() else (instance, "")


def never(_: str) -> bool:
    """The default `was_unit`, for which no unit was ever removed."""
    return False


def resolve(
    word: str, instances: Iterable[str], was_unit: Callable[[str], bool] = never, here: str = ""
) -> tuple[str, ...]:
    """Resolve a short form to instances. Raises NotFound, or Refused if it is ambiguous."""
    if isinstance(instances, Mapping) and word in instances and "@" not in word:  # a full name needs no complete index
        instances = [name for name in instances if name.startswith(word)]
    return Names(instances, was_unit, here).resolve(word)


def resolve_all(
    words: Iterable[str], instances: Iterable[str], was_unit: Callable[[str], bool] = never, here: str = ""
) -> tuple[str, ...]:
    """Resolve several short forms to instances, in order and without duplicates."""
    requested = list(words)
    index = Names(instances if requested else (), was_unit, here)
    return tuple(dict.fromkeys(name for word in requested for name in index.resolve(word)))


def resolve_one(word: str, instances: Iterable[str], was_unit: Callable[[str], bool] = never) -> str:
    """Resolve a short form to a unit or a single instance: `main/web` for `web`, `main/web.2` for `we.2`."""
    matches = resolve(word, instances, was_unit)
    return unit_of(matches[0]) if number_of(word) is None else matches[0]


def named_run(words: Sequence[str], chosen: Sequence[str]) -> str | None:
    """The run that `words` name, such as `main/web#12`, if any. `chosen` holds the instances they resolve to."""
    runs = [word for word in words if "#" in word]
    if not runs:
        return None
    if len(chosen) > 1 or len({split_run(run)[1] for run in runs}) > 1:
        example = f"{short(chosen[0])}#{runs[0].partition('#')[2]}" if len(words) == 1 else runs[0]
        raise Refused(
            "cannot combine a run with other runs or instances",
            hint=f"specify one run of one instance: `hw logs '{example}'`",
        )
    name, node = split_node(chosen[0])
    return on_node(f"{name}#{split_run(runs[0])[1]}", node)


def refuse_runs(verb: str, words: Iterable[str]) -> None:
    """Raise NotFound for a run ID. Changes apply to an instance, whose current run may be a different one."""
    for word in words:
        if "#" in word:
            hint = f"specify the unit or instance: {instance_of(word)[:80]}"
            raise NotFound(
                f"cannot {verb} {word!r}: expected a unit or instance, not a run", hint=hint, code="no_such_unit"
            )


def abbreviations(words: Iterable[str], instances: Collection[str]) -> dict[str, str]:
    """Map each word that is only a prefix to the unit or instance that it resolves to."""
    bare_names = {split_node(name)[0] for name in instances}
    exact = {spelling for name in bare_names for spelling in spellings(name)}
    typed = {word: split_node(word)[0] for word in words}
    expansions = dict[str, str]()
    for word in (word for word, name in typed.items() if instance_of(name) not in exact):
        node_instances = [name for name, node in map(split_node, instances) if node == split_node(word)[1]]
        try:
            expansions[word] = resolve_one(typed[word], node_instances)
        except NotFound:
            expansions[word] = resolve_one(typed[word], bare_names)
    return expansions


class Names:
    """An index of instance names, since one request may contain thousands of them.

    `was_unit` returns whether a removed unit had a name, with or without its app. `here` is the name of this node.
    """

    def __init__(self, instances: Iterable[str], was_unit: Callable[[str], bool] = never, here: str = "") -> None:
        local, self._remote_instances = list[str](), list[str]()
        for name in instances:
            (self._remote_instances if "@" in name else local).append(name)
        self._local_units, self._local_node = _Units(local, was_unit), here
        self._is_lenient = was_unit is never  # otherwise require full names on other nodes, whose history is unknown
        self._by_node: dict[str, _Units] = {}

    def resolve(self, word: str) -> tuple[str, ...]:
        """Resolve a short form across nodes, as the function `resolve` does."""
        name, node = split_node(word)
        if node not in ("", EVERY):
            return self._units_on(node, word).resolve(name)
        try:
            matches = self._local_units.resolve(name)
        except NotFound as error:
            if not self._remote_instances:
                raise
            try:
                return self._units_on(EVERY, word).resolve(name)
            except NotFound as remote_error:
                raise (remote_error if self._is_lenient and remote_error.hint != DEFAULT_HINT else error) from None
        if not self._remote_instances:
            return matches
        unit, number = unit_of(matches[0]), split_instance(name)[1]
        return matches + tuple(self._units_on(EVERY, word).of(unit, number))

    def _units_on(self, node: str, word: str) -> _Units:
        """The units of a node, or of all other nodes for `every`."""
        if node == self._local_node:
            return self._local_units
        if node not in self._by_node:
            instances = [name for name in self._remote_instances if node in (EVERY, split_node(name)[1])]
            if not instances:
                text = f"cannot find {word!r}: no known units on node {node[:80]}"
                raise NotFound(text, hint="list nodes with `hw node ls`", code="no_such_node")
            self._by_node[node] = _Units(instances, whole_only=not self._is_lenient)
        return self._by_node[node]


class _Units:
    """The units of one or more nodes. Units of the same name on several nodes count as one."""

    def __init__(
        self, instances: Iterable[str], was_unit: Callable[[str], bool] = never, *, whole_only: bool = False
    ) -> None:
        self._was_unit, self._exact_only = was_unit, whole_only
        self._by_unit: dict[str, list[str]] = {}
        for name in instances:
            self._by_unit.setdefault(split_node(unit_of(name))[0], []).append(name)

    def resolve(self, word: str) -> tuple[str, ...]:
        """Resolve a short form without a node: exact matches first, then prefixes."""
        unit, number = split_instance(word)
        exact = [unit, DEFAULT_APP + unit, *self._exact_matches(unit)]
        if matches := self._first_match(word, number, *([candidate] for candidate in exact[:2]), exact[2:]):
            return matches
        reason = "no such unit"
        if any(candidate in self._by_unit for candidate in exact):
            reason = f"{short(unit)} has no instance {number}"
        elif self._exact_only:
            reason = "no such unit (changes on other nodes require the full name)"
        elif unit and self._was_unit(unit):
            reason = "the unit was removed"
        elif matches := self._first_match(word, number, self._prefix_matches(unit), self._app_matches(unit)):
            return matches
        hint = self._suggestion(unit) or DEFAULT_HINT
        raise NotFound(f"cannot find {word!r}: {reason}", hint=hint, code="no_such_unit")

    def _first_match(self, word: str, number: str, *candidates: Iterable[str]) -> tuple[str, ...]:
        """The instances of the first candidate group that matches. Raises Refused if it matches several units."""
        for units in candidates:
            matches = {unit: names for unit in units if (names := self.of(unit, number))}
            if len(matches) > 1:
                raise _ambiguity_error(word, sorted(matches))
            if matches:
                return tuple(next(iter(matches.values())))
        return ()

    def of(self, unit: str, number: str) -> list[str]:
        """The instances of a unit, or the one with this number."""
        names = self._by_unit.get(unit, [])
        return [name for name in names if split_node(name)[0] == f"{unit}.{number}"] if number else names

    @cached_property
    def _spellings(self) -> list[tuple[str, str]]:
        """A sorted index of the units, by name with and without the app."""
        return sorted((spelling, unit) for unit in self._by_unit for spelling in (unit, without_app(unit)))

    def _exact_matches(self, word: str) -> list[str]:
        return [unit for spelling, unit in self._spellings_with_prefix(word) if spelling == word]

    def _prefix_matches(self, word: str) -> list[str]:
        """Match by prefix. Without a slash, the app is ignored: `mai` matches `mail`, not all of `main/`."""
        matches = (unit for spelling, unit in self._spellings_with_prefix(word) if "/" in word or "/" not in spelling)
        return list(dict.fromkeys(matches))

    def _app_matches(self, word: str) -> list[str]:
        return [
            unit
            for spelling, unit in self._spellings_with_prefix(word)
            if spelling == unit and not unit.startswith(DEFAULT_APP)
        ]

    def _spellings_with_prefix(self, word: str) -> Iterable[tuple[str, str]]:
        if not word or word.endswith("/"):
            return
        for index in range(bisect_left(self._spellings, (word, "")), len(self._spellings)):
            if not self._spellings[index][0].startswith(word):
                return
            yield self._spellings[index]

    def _suggestion(self, word: str) -> str:
        if any(char in word for char in "*?["):
            return WILDCARD_HINT
        known = [short(unit) for unit in self._by_unit]
        similar = [unit for unit in known if unit.lower() == short(word.lower())]
        similar = similar or get_close_matches(short(word), known, n=2, cutoff=0.5)
        return f"did you mean {' or '.join(similar)}?" if similar else ""


def _ambiguity_error(word: str, units: list[str]) -> Refused:
    listed = ", ".join(map(short, units[:LISTED_MAX]))
    more = f" and {len(units) - LISTED_MAX} more" if len(units) > LISTED_MAX else ""
    return Refused(
        f"cannot resolve {word!r}: the name is ambiguous",
        hint=f"use one of {listed}{more}",
        code="ambiguous",
        candidates=units[:CANDIDATES_MAX],
    )
