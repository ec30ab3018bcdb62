"""Merges includes, layered files and classes into one tree per app.

One rule applies throughout: **maps merge, lists and scalars replace, and `key: null` removes an inherited value.**
Precedence rises from included files through earlier `-f` files to later ones, and from base classes to the unit. The
exception is a map that selects one of several kinds (`ready:`, `health:`, a trigger), where the upper kind replaces the
lower one.

Merged nodes keep their locations, so errors and `hw config --origin` point to the line that set a value. An included
file with `app: NAME` is not a layer but a separate app, whose units see the platform's variables and classes, but
not its `version`.

Read next: `variables.py`, then `loading.py`, the caller.
"""

import os
from collections.abc import Iterator
from glob import has_magic, iglob
from pathlib import Path

from msgspec import Struct, field

from headworks.config.reading.applied_from import AppliedFrom, as_typed, is_same
from headworks.config.reading.confinement import check_readable
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.locate import file_of
from headworks.config.reading.regular_files import read_regular_file
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.yaml_nodes import TEXT_BYTES_MAX, MappingNode, Node, ScalarNode, SequenceNode, read
from headworks.errors import Refused
from headworks.model.escaping import escape

FILES_MAX = 256
MAIN = "main"  # the app of the units in platform.yaml
UNIT = "<unit>"  # for `merge`, in place of the name of a unit or class

_UNIT_SECTIONS = ("services", "tasks", "stages", "classes")
_KINDS = {
    "ready": {"spawned", "alive", "notify", "fd", "log", "http", "tcp", "exec"},
    "health": {"http", "tcp", "exec"},
    "trigger": {"on-start", "on-apply", "manual", "cron", "every", "calendar", "after", "change"},
}


class Sources(Struct):
    """One merged tree per app, in order of appearance. `main` is the tree of the platform itself."""

    root: Path  # the directory of the first file
    release: str = ""  # as in `UnitSpec`
    apps: dict[str, MappingNode] = field(default_factory=dict)
    files: list[str] = field(default_factory=list)
    layers: list[str] = field(default_factory=list)  # the files that the user named; the rest are included
    folders: list[str] = field(default_factory=list)  # directories searched by `include:` patterns
    too_many: bool = False
    is_release: bool = False  # files outside `root` are not read, so that no error can quote them


def read_layers(paths: list[str | os.PathLike[str]], report: Report, known: AppliedFrom | None = None) -> Sources:
    """Read the files and their includes. If the root is the directory in `known`, it keeps the path recorded there.

    Raises NotFound if a named file is missing, and Refused if the root, which is passed to units, is not valid UTF-8.
    """
    root = os.path.dirname(as_typed(file_of(paths[0])))
    if known is not None and known.folder and is_same(known.folder, root):
        root = known.folder
    sources = Sources(root=Path(root))
    if (shown := escape(str(sources.root))) != str(sources.root):
        hint = "rename the directory"
        raise Refused(f"cannot use a platform in {shown}: the path is not valid UTF-8", hint=hint)
    for path in paths:
        file = file_of(path)
        sources.layers.append(file)
        report.folders[file] = os.path.dirname(as_typed(file)) if sources.files else root
        _layer(_Visit(sources, report, MAIN), file, Location(file, 1), ())
    return sources


def read_app(file: str, app: str, report: Report) -> Sources:
    """Read the file of a deployed app, and its includes."""
    directory = os.path.dirname(file)
    sources = Sources(root=Path(directory), layers=[file], is_release=True)
    report.folders[file] = directory
    _layer(_Visit(sources, report, app), file, Location(file, 1), ())
    return sources


def merge(lower: Node | None, upper: Node, key: str = "") -> Node:
    """Merge `upper` over `lower` without modifying either. `key` is their key in the parent map."""
    if not isinstance(lower, MappingNode) or not isinstance(upper, MappingNode):
        return upper
    merged = MappingNode(upper.location, dict(lower.entries), dict(lower.keys))
    kinds = _KINDS.get(key, set())
    if key == "trigger" and kinds & upper.entries.keys() - lower.entries.keys():
        return upper  # the other keys belong to the kind
    if kinds & upper.entries.keys():
        for name in kinds:
            merged.entries.pop(name, None)
    for name, node in upper.entries.items():
        if isinstance(node, ScalarNode) and node.value is None and name in lower.entries:
            merged.entries.pop(name, None)
        else:
            child_key = UNIT if key in _UNIT_SECTIONS else name
            merged.put(name, upper.keys[name], merge(merged.entries.get(name), node, child_key))
    return merged


def with_class(unit: MappingNode, classes: MappingNode, report: Report, lowest: MappingNode) -> MappingNode:
    """Merge a unit over its chain of classes, with `lowest` as the bottom layer."""
    chain: list[str] = []
    layers = [unit]
    while (class_name := layers[-1].get("class")) is not None:
        if not isinstance(class_name, ScalarNode) or class_name.value is None:
            break  # schema validation reports this
        if class_name.text in chain:
            cycle = " → ".join([*chain[chain.index(class_name.text) :], class_name.text])
            report.add(
                class_name.location,
                f"circular class inheritance: {cycle}",
                "remove `class:` from one of these classes",
            )
            break
        base = classes.get(class_name.text)
        if base is None:
            hint = did_you_mean(class_name.text, classes.entries, "classes")
            report.add(
                class_name.location,
                f"unknown class `{class_name.text}`",
                hint or "declare it under `classes:`",
                width=len(class_name.text),
            )
            break
        if not isinstance(base, MappingNode):
            break
        chain.append(class_name.text)
        layers.append(base)
    merged: Node = merge(lowest, layers.pop()) if lowest.entries else layers.pop()
    while layers:
        merged = merge(merged, layers.pop(), UNIT)
    assert isinstance(merged, MappingNode)
    return merged


class _Visit(Struct, frozen=True):
    """The app whose files are being read, and the collections that they go into."""

    sources: Sources
    report: Report
    app: str


def _layer(visit: _Visit, file: str, named_at: Location, ancestors: tuple[str, ...]) -> None:
    """Merge a file's includes into its app, then the file itself. `ancestors` are the files that include it."""
    report, sources = visit.report, visit.sources
    real = os.path.realpath(file)
    if real in ancestors:
        report.add(named_at, f"`{file}` includes itself", "remove one of the `include:` entries in the cycle")
        return
    if sources.is_release and not Path(real).is_relative_to(os.path.realpath(sources.root)):
        report.add(named_at, "this file is outside the release", "include only files from the app's directory")
        return
    if len(sources.files) >= FILES_MAX:
        if not sources.too_many:  # report this only once
            report.add(named_at, f"too many included files (maximum {FILES_MAX})", "merge some of the files")
        sources.too_many = True
        return
    try:
        if ancestors:
            text = read_regular_file(file, TEXT_BYTES_MAX + 1)
        else:
            check_readable(file)
            with open(file, "rb") as stream:  # the main file may be a pipe: `hw validate <(make-it)`
                text = stream.read(TEXT_BYTES_MAX + 1)
    except OSError as error:
        report.add(
            named_at,
            f"cannot read `{file}`: {(error.strerror or 'unknown error').lower()}",
            "paths are relative to the file that contains them",
        )
        return
    sources.files.append(file)
    node = read(text, file, report)
    if not isinstance(node, MappingNode):
        if not report.errors:
            report.add(
                Location(file, 1),
                "the file must be a map of `key: value` pairs",
                "begin with `platform: NAME`",
            )
        return
    app = node.get("app")
    if isinstance(app, ScalarNode) and app.text and ancestors:
        visit = _Visit(sources, report, app.text)
    for item, name in _included_files(node, file, visit):
        included = os.path.normpath(os.path.join(os.path.dirname(file), name))
        directory = os.path.normpath(os.path.join(report.directory_of(file), os.path.dirname(name)))
        report.folders.setdefault(included, directory)
        _layer(visit, included, item.location, (*ancestors, real))
    merged = merge(sources.apps.get(visit.app), node)
    assert isinstance(merged, MappingNode)
    sources.apps[visit.app] = merged


def _included_files(node: MappingNode, file: str, visit: _Visit) -> Iterator[tuple[ScalarNode, str]]:
    """Yield each `include:` entry with the file that it names. The matches of a pattern are sorted by name."""
    include = node.get("include")
    items = include.items if isinstance(include, SequenceNode) else [include]
    for item in items:
        if not isinstance(item, ScalarNode) or item.value is None:
            continue
        if "\0" in item.text:
            visit.report.add(item.location, "a file name cannot contain a NUL character", "remove it")
            continue
        directory = os.path.dirname(file)
        if not has_magic(item.text) or os.path.lexists(os.path.join(directory, item.text)):
            yield item, item.text
            continue
        paths = ((name, os.path.join(directory, name)) for name in iglob(item.text, root_dir=directory))
        matches = sorted(name for name, path in paths if not os.path.isdir(path) and not is_same(path, file))
        base = os.path.dirname(item.text)
        while has_magic(base):
            base = os.path.dirname(base)
        visit.sources.folders.append(os.path.normpath(os.path.join(directory, base)))
        if not matches:
            message = f"no file matches `{item.text}`"
            visit.report.warn(item.location, message, "check the pattern; it includes nothing", width=len(item.text))
        yield from ((item, name) for name in matches)
