"""Reads the `env_file:` of a unit, both when a run starts and in advance, for validation and redaction.

The syntax is in `reading/env_file_syntax.py`. Called by `run_environment.py`, `building/host_checks.py`, `hw bundle`,
and `operations/drift.py`, which reports changed files.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from headworks.config.node_name import node_label, node_name
from headworks.config.reading.confinement import may_read
from headworks.config.reading.env_file_syntax import EnvFileError, parse_env
from headworks.config.reading.text_files import read_text
from headworks.config.reading.variables import Reference, VariableError, expand
from headworks.errors import Error
from headworks.foundation.file_timeouts import map_with_timeout
from headworks.model.specs import EnvFile, UnitSpec
from headworks.names import number_of
from headworks.native.paths import is_rooted

DEFAULT_NAMES = ("PATH", "HOME", "USER", "LANG", "TZ")  # variables that every run has
PRELOAD_S_MAX = 2.0


def read_env_files(files: Iterable[EnvFile], known: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of these files, which may also refer to those in `known`.

    Raises EnvFileError, or another Refused if a file is unreadable.
    """
    variables: dict[str, str] = {}
    for file in files:
        text = read_text(Path(file.path), f"file `{file.path}`")
        if text is not None:
            variables |= parse_env(text, file.path, {**known, **variables})
        elif file.required:
            hint = "create it, or write `{path: FILE, required: false}` to start without it"
            raise EnvFileError(f"file {file.path} does not exist", hint=hint)
    return variables


def read_beforehand(each: Sequence[tuple[EnvFile, ...]]) -> Iterator[dict[str, str] | Error]:
    """Yield each unit's variables, or the error that would prevent its start: Unavailable if a read times out."""
    return map_with_timeout(_read_now, each, PRELOAD_S_MAX)


def _read_now(files: tuple[EnvFile, ...]) -> dict[str, str]:
    if any(Path(file.path).is_fifo() or not may_read(file.path) for file in files):
        return {}  # the content is meant for the unit, and may be written only once
    return read_env_files(files, dict.fromkeys(DEFAULT_NAMES, "x"))


def env_files_of(spec: UnitSpec, home: str) -> set[tuple[EnvFile, ...]]:
    """The env files of each instance, with expanded paths. Empty if a path is known only when a run starts."""
    file_sets = set()
    per_instance = any("${instance}" in file.path for file in spec.env_file)
    for name in spec.instance_names()[: None if per_instance else 1] if spec.env_file else ():
        known = {"home": home, "instance": str(number_of(name) or 0), "version": spec.version}

        def lookup(ref: Reference, known: Mapping[str, str] = known) -> str | None:
            if ref.kind != "var":
                return node_label(home, ref.name) if ref.kind == "label" else None
            return node_name(home) if ref.name == "node" else known.get(ref.name)

        try:
            file_sets.add(tuple(EnvFile(expand(file.path, lookup), file.required) for file in spec.env_file))
        except VariableError:
            return set()
    # A path that starts with a variable, such as `${node}.env`, is resolved against the app's directory at start.
    return {files for files in file_sets if all(is_rooted(file.path) for file in files)}
