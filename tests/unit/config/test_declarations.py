"""Every spec field and configuration key declares the version that added it, as the pinned releases show.

See "A configuration key" in docs/contributors/making-changes.md.
"""

import inspect
import re
from collections.abc import Iterable
from itertools import pairwise
from typing import Annotated

import msgspec
import pytest

from headworks import __version__
from headworks.config import required_format
from headworks.config.schema.field_lookup import nested_keys
from headworks.config.schema.history import Added, StoredIn, history_of
from headworks.config.schema.platform import Application, Platform
from headworks.config.schema.section import Section
from headworks.connector_api.declaration import Option
from headworks.connector_api.registry import SOURCES, TARGETS
from headworks.model.codec import AppliedConfig
from headworks.model.compatibility import PREVIEW, Since, spec_fields, version_key
from headworks.model.home_format import FORMATS
from headworks.model.specs import Logs, PlatformSpec, UnitSpec
from support import differential, offer
from support.spec_fields import Chain, field_paths

RELEASES = {PREVIEW: "423e72b", **differential.RELEASES}
NEXT = max(FORMATS, key=version_key)
UNMARKED_KEYS = "0.2.0"  # keys up to this version have no annotation
FILES = {"platform.yaml": Platform, "app.yaml": Application}


def first_version(path: str, released: dict[str, set[str]]) -> str:
    return next((version for version, paths in released.items() if path in paths), NEXT)


def since_of(struct: type[msgspec.Struct], name: str) -> Since | None:
    field = spec_fields(struct).get(name)  # a tag is not a field
    return field.since if field else None


def declared_version(chain: Chain) -> str:
    """A field is as new as the newest declaration on its path."""
    versions = [since.version for link in chain if (since := since_of(*link))]
    for (parent, name), (struct, _) in pairwise(chain):
        tag = struct.__struct_config__.tag
        versions += [added.version for added in spec_fields(parent)[name].new_values if tag in added.values]
    return max(versions, key=version_key, default=PREVIEW)


def can_restart(chain: Chain) -> bool:
    """Whether the run digest reaches the struct of this field."""
    if chain[0][1] != "units":
        return False
    parents = [since_of(*link) for link in chain[1:-1]]
    if parents and parents[0] is None:
        return False
    return all(since.restarts for since in parents if since)


def field_errors(platform: type[PlatformSpec]) -> list[str]:
    released = {version: offer.older(commit, "fields") for version, commit in RELEASES.items()}
    paths = dict(field_paths(platform))
    restartable = {chain[-1] for chain in paths.values() if can_restart(chain)}
    errors = []
    for path, chain in paths.items():
        struct, name = chain[-1]
        since = since_of(struct, name)
        version = first_version(path, released)
        if declared_version(chain) != version:
            errors.append(f'{path} needs Since("{version}", restarts=…, ignorable=…)')
        if since and since.version != PREVIEW and spec_fields(struct)[name].default is msgspec.NODEFAULT:
            errors.append(f"{path} needs a default")
        if since and since.restarts and (struct, name) not in restartable:
            errors.append(f"{path} cannot restart a unit, because its parent does not; move it to UnitSpec")
    return errors


def key_paths(file: str, lines: Iterable[str]) -> set[str]:
    paths = {line.split()[1] for line in lines if line.startswith(f"{file} ")}
    return {re.sub(r"\.(\*|\[\])", "", path) for path in paths} - {"."}


def key_errors(file: str, section: type[Section]) -> list[str]:
    released = {}
    for version, commit in RELEASES.items():
        if version_key(version) >= version_key(UNMARKED_KEYS):
            lines = offer.older(commit, "offer")
            # The JSON Schema of platform.yaml omits the unit keys that only apps accept.
            unit_keys = {
                path for path in key_paths("app.yaml", lines) if re.match(r"services|tasks|stages|classes", path)
            }
            released[version] = key_paths(file, lines) | unit_keys
    declared = {"": UNMARKED_KEYS}
    errors = []
    for path, field in nested_keys(section):
        history = history_of(field)
        inherited = declared[path.rpartition(".")[0]]
        declared[path] = max(inherited, history.version if history else inherited, key=version_key)
        if declared[path] != (version := first_version(path, released)):
            errors.append(f'{path} needs StoredIn(STRUCT, FIELD) or Added("{version}")')
    return errors


def test_every_spec_field_is_declared() -> None:
    assert field_errors(PlatformSpec) == []


@pytest.mark.parametrize("file", FILES)
def test_every_key_is_declared(file: str) -> None:
    assert key_paths(file, offer.configuration()) <= dict(nested_keys(FILES[file])).keys()
    assert key_errors(file, FILES[file]) == []


def test_a_new_key_refers_to_the_new_spec_field_of_the_same_name() -> None:
    """With `Added` instead, a rollback would not warn about the key."""
    histories = [(path, history_of(field)) for section in FILES.values() for path, field in nested_keys(section)]
    linked = {tuple(history) for _, history in histories if isinstance(history, StoredIn)}
    unlinked = {chain[-1] for _, chain in field_paths()} - linked
    new_fields = [name for struct, name in unlinked if (since := since_of(struct, name)) and since.version == NEXT]
    added = {path.rpartition(".")[2] for path, history in histories if history == Added(NEXT)}
    assert added & {re.sub(r"_(s|bytes)$", "", name) for name in new_fields} == set(), "use StoredIn"


def test_platform_settings_are_stored_with_the_same_defaults() -> None:
    def defaults(struct: type[msgspec.Struct], *omitted: str) -> dict:
        return {name: field.default for name, field in spec_fields(struct).items() if name not in omitted}

    assert defaults(AppliedConfig, "name", "platform_start") == defaults(PlatformSpec, "name", "units")


def test_every_version_is_pinned_or_the_next() -> None:
    assert set(RELEASES.values()) == {path.name for path in offer.OLDER.iterdir()}
    assert [PREVIEW, *FORMATS] == [*RELEASES, NEXT]
    assert NEXT == differential.NEXT
    assert __version__ in FORMATS


def versions_with_binding_settings() -> set[str]:
    """The versions that added a setting that older ones must not ignore."""
    fields = [spec_fields(struct).get(name) for _, (*_, (struct, name)) in field_paths()]
    versions = {field.since.version for field in fields if field and field.since and not field.since.ignorable}
    versions |= {added.version for field in fields if field for added in field.new_values}
    for connector in (*SOURCES.values(), *TARGETS.values()):
        versions.add(connector.scheme.since)
        versions |= {option.since for option in connector.options.values() if isinstance(option, Option)}
    return versions | set(re.findall(r'"(\d+\.\d+\.\d+)"', inspect.getsource(required_format)))


def test_a_version_has_a_new_format_exactly_if_older_ones_must_refuse_a_setting() -> None:
    binding = versions_with_binding_settings()
    for previous, version in pairwise(FORMATS):
        assert FORMATS[version] == FORMATS[previous] + (version in binding), f"update FORMATS[{version!r}]"


class FaultyLogs(Logs, frozen=True):
    unreachable: Annotated[int, Since(NEXT, restarts=True, ignorable=True)] = 0


class FaultyUnit(UnitSpec, frozen=True, kw_only=True):
    logs: FaultyLogs = FaultyLogs()
    correct: Annotated[int, Since(NEXT, restarts=True, ignorable=True)] = 0
    undeclared: int = 0
    backdated: Annotated[int, Since("0.3.0", restarts=True, ignorable=True)] = 0
    required: Annotated[int, Since(NEXT, restarts=True, ignorable=True)]


class FaultyPlatform(PlatformSpec, frozen=True):
    units: dict[str, FaultyUnit]


class FaultyFile(Section):
    correct: Annotated[int, StoredIn(FaultyUnit, "correct")] = 0
    undeclared: int = 0
    backdated: Annotated[int, Added("0.3.0")] = 0


def test_missing_and_wrong_declarations_are_detected() -> None:
    fields = [error.split()[0] for error in field_errors(FaultyPlatform)]
    assert fields == ["units.logs.unreachable", "units.undeclared", "units.backdated", "units.required"]
    assert [error.split()[0] for error in key_errors("platform.yaml", FaultyFile)] == ["undeclared", "backdated"]
