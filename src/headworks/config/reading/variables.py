"""The syntax of `${…}`, and its two phases of expansion.

    ${name}        a variable of the unit, its class, its app or the platform, or a built-in one
    ${env:X}       an environment variable of the command that applies the file
    ${secret:x}    the file `secrets/x` in the home, read when a run starts; only in confidential settings like `env:`
    ${file:path}   the content of a file, read when a run starts
    ${volume:x}    the path of a volume, which starts with `${home}`
    ${label:x}     a label of the node, read when a run starts
    ${…:-text}     a default for a missing or empty value
    $${            a literal `${`; each `$` directly before `{` is doubled, and any other `$` is literal

**At load time** (`Scope.resolve`), constants are substituted, so that a plan compares what will really run, and
undefined names and cycles are detected. The names in `LATE`, secrets and files remain. They are expanded **when a run
starts** (`expand`), because only then are the date, the run and the secret known. Values never pass through a shell.

Read next: `run_environment.py`, which performs the second phase.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache

from msgspec import Struct, field

from headworks.native.paths import is_rooted
lazy from headworks.config.reading.suggestions import did_you_mean

EARLY = ("platform", "app", "unit", "root_dir", "app_dir")
LATE = ("version", "version_dir", "run_date", "run_time", "instance", "node", "home", "run")
TEXT_MAX = 128 * 1024  # characters per value; Linux's limit for one argument
CHAIN_MAX = 50  # depth of variables that refer to each other
NESTING_MAX = 8  # depth of nested defaults

_BEFORE_BRACE = re.compile(r"\$+(?=\{)")
_BRACE_FIRST = re.compile(r"\$*\{")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*", re.ASCII)
_HEAD = re.compile(r"(?:(env|secret|file|volume|label):)?(.*?)(?:(:-)(.*))?", re.ASCII | re.DOTALL)
_HINTS = {"secret": "run `hw secret set {}`", "label": "run `hw node label NODE {}=VALUE`"}
SECRET_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*", re.ASCII)


class VariableError(ValueError):
    """A `${…}` that cannot be expanded. `at` is its offset in the variable `owner`, or in the value itself if None."""

    def __init__(self, message: str, hint: str = "", *, at: int = 0, owner: str | None = None) -> None:
        super().__init__(message)
        self.message, self.hint, self.at, self.owner = message, hint, at, owner


class Reference(Struct, frozen=True):
    """One `${…}`: `kind` is var, env, secret, file, volume or label."""

    kind: str
    name: str
    default: str | None
    at: int


@lru_cache(maxsize=4096)
def parse(text: str) -> tuple[str | Reference, ...]:
    """Split a string into literals and references."""
    parts: list[str | Reference] = []
    literal, offset = "", 0
    while match := _BEFORE_BRACE.search(text, offset):
        dollars = len(match[0])
        literal += text[offset : match.start()] + "$" * (dollars // 2)
        offset = match.end()
        if dollars % 2:
            end = _find_closing_brace(text, offset - 1)
            parts += [literal, _ref(text[offset + 1 : end], offset - 1)]
            literal, offset = "", end + 1
    parts.append(literal + text[offset:])
    return tuple(part for part in parts if part != "")


def _find_closing_brace(text: str, start: int) -> int:
    """Index of the `}` that closes the `${` at `start`."""
    depth, offset = 0, start
    while offset < len(text):
        if text.startswith("${", offset):
            depth, offset = depth + 1, offset + 2
            if depth > NESTING_MAX:
                raise VariableError(f"defaults are nested deeper than {NESTING_MAX} levels", at=start)
        elif text[offset] == "}":
            depth, offset = depth - 1, offset + 1
            if depth == 0:
                return offset - 1
        else:
            offset += 1
    raise VariableError("unterminated `${`", "write `${name}`, or `$${` for a literal `${`", at=start)


def _ref(body: str, at: int) -> Reference:
    match = _HEAD.fullmatch(body)
    assert match is not None
    kind, name, default = match[1] or "var", match[2], match[4]
    if kind in ("var", "env") and not _NAME.fullmatch(name):
        known = "`${name}`, `${env:NAME}`, `${secret:name}`, `${file:path}`, each with `:-text` for a default"
        hint = f"allowed: {known}\nescape a shell variable as `$${{{body}}}`"
        raise VariableError(f"invalid variable reference `${{{body}}}`", hint, at=at)
    if kind == "secret" and not SECRET_NAME.fullmatch(name):
        raise VariableError(f"invalid secret name `{name}`", "use letters, digits, `.`, `-` and `_`", at=at)
    if kind == "label" and (not name or "${" in name):
        raise VariableError(f"invalid label name `{name}`", "write a literal name: `${label:site}`", at=at)
    if kind == "file" and not name:
        raise VariableError("`${file:}` has no path", "add a path: `${file:notes.txt}`", at=at)
    return Reference(kind, name, default, at)


Embed = Callable[[str, Reference, str], str]  # quotes the value of a reference, given the result before it


def expand(text: str, resolve: Callable[[Reference], str | None], embed: Embed | None = None, before: str = "") -> str:
    """Replace each reference with the result of `resolve`, or with its default if that is None or empty."""
    result = before
    for part in parse(text):
        if isinstance(part, str):
            result += part
            continue
        value = resolve(part)
        if not value and part.default is not None:
            result = expand(part.default, resolve, embed, result)
        elif value is None:
            hint = _HINTS.get(part.kind, "").format(part.name)
            raise VariableError(f"{describe(part)} does not exist", hint, at=part.at)
        else:
            result += embed(result, part, value) if embed else value
    return result


def describe(ref: Reference) -> str:
    """Describe a reference for messages, such as `variable x` or `secret x`."""
    return {"var": "variable", "env": "environment variable"}.get(ref.kind, ref.kind) + f" `{ref.name}`"


def secrets_in(text: str) -> list[str]:
    """The names of the secrets that a resolved string refers to, including those in defaults."""
    return [name for kind, name in late_references(text) if kind == "secret"]


def late_references(text: str) -> list[tuple[str, str]]:
    """The kind and name of each file and secret that a resolved string refers to, including those in defaults."""
    refs = [part for part in parse(text) if isinstance(part, Reference)]
    inner = [nested for ref in refs if ref.default for nested in late_references(ref.default)]
    return [(ref.kind, ref.name) for ref in refs if ref.kind in ("file", "secret")] + inner


def escape(text: str) -> str:
    """Escape a string so that `parse` reads it as a literal."""
    return _BEFORE_BRACE.sub(lambda match: match[0] * 2, text)


def concatenate(parts: Iterable[str]) -> str:
    """Concatenate escaped strings and references, escaping a trailing `$` that ends up before the next part's `{`."""
    result = ""
    for part in parts:
        if result.endswith("$") and _BRACE_FIRST.match(part):
            result += "$" * (len(result) - len(result.rstrip("$")))
        result += part
    return result


class Scope(Struct):
    """The variables of one unit at load time.

    `values` holds the user's variables, unresolved, and `constants` the built-in ones that are already known. `folders`
    holds the directory in which each variable was defined, for `${file:…}` paths; the key None is the value itself.
    """

    values: Mapping[str, str]
    constants: Mapping[str, str]
    environment: Mapping[str, str]
    folders: Mapping[str | None, str] = field(default_factory=dict)
    known: dict[str, str] = field(default_factory=dict)
    volumes: Mapping[str, str] = field(default_factory=dict)  # paths by name

    def resolve(self, text: str, directory: str = "") -> str:
        """Substitute everything that is known at load time. Raises VariableError."""
        return text if "$" not in text else self._resolve(text, (), directory)

    def constant(self, text: str) -> str:
        """Resolve a value that must be fully known at load time, rejecting late references."""
        resolved = self.resolve(text)
        for part in parse(resolved):
            if isinstance(part, Reference):
                hint = "use a variable with a constant value; this key is evaluated when the file is loaded"
                if any(path in resolved for path in self.volumes.values()):
                    raise VariableError("`${volume:…}` is not valid here", "use the path from `hw volume ls --json`")
                raise VariableError(f"{describe(part)} is known only when a run starts", hint)
        return expand(resolved, lambda ref: None)

    def _resolve(self, text: str, chain: tuple[str, ...], directory: str) -> str:
        owner = chain[-1] if chain else None
        try:
            parts = [
                escape(part) if isinstance(part, str) else self._resolve_reference(part, chain, directory)
                for part in parse(text)
            ]
        except VariableError as error:
            if error.owner is None:
                error.owner = owner
            raise
        resolved = concatenate(parts)
        if len(resolved) > TEXT_MAX:
            raise VariableError(f"the value expands to more than {TEXT_MAX // 1024} KiB", owner=owner)
        return resolved

    def _resolve_reference(self, ref: Reference, chain: tuple[str, ...], directory: str) -> str:
        value: str | None = None
        if ref.kind in ("secret", "file", "label") or (ref.kind == "var" and ref.name in LATE):
            default = None if ref.default is None else self._resolve(ref.default, chain, directory)
            name = _join(directory, ref.name) if ref.kind == "file" else ref.name
            prefix = "" if ref.kind == "var" else f"{ref.kind}:"
            return f"${{{prefix}{name}{'' if default is None else ':-' + default}}}"
        if ref.kind == "env":
            raw = self.environment.get(ref.name)
            value = None if raw is None else escape(raw)
        elif ref.kind == "volume":
            value = self.volumes.get(ref.name)
        elif ref.name in self.constants:
            value = escape(self.constants[ref.name])
        elif ref.name in self.values:
            value = self._variable(ref, chain)
        if not value and ref.default is not None:
            return self._resolve(ref.default, chain, directory)
        if value is None:
            raise self._unknown(ref)
        return value

    def _variable(self, ref: Reference, chain: tuple[str, ...]) -> str:
        if ref.name in chain:
            raise self._cycle_error(list(chain[chain.index(ref.name) :]))
        if len(chain) >= CHAIN_MAX:
            raise VariableError(f"variable references are chained more than {CHAIN_MAX} levels deep", at=ref.at)
        if ref.name not in self.known:
            self.known[ref.name] = self._resolve(
                self.values[ref.name], (*chain, ref.name), self.folders.get(ref.name, "")
            )
        return self.known[ref.name]

    def _cycle_error(self, names: list[str]) -> VariableError:
        """Rotate the cycle to a canonical start, so that it is reported only once."""
        first = names.index(min(names))
        names = [*names[first:], *names[:first]]
        at = next(part.at for part in parse(self.values[names[0]]) if isinstance(part, Reference))
        message = f"circular variable reference: {' → '.join([*names, names[0]])}"
        return VariableError(message, "give one of the variables a literal value", at=at, owner=names[0])

    def _unknown(self, ref: Reference) -> VariableError:
        if ref.kind == "env":
            hint = f"set it before you apply the file, or give a default: `${{env:{ref.name}:-text}}`"
            return VariableError(f"environment variable `{ref.name}` is not set", hint, at=ref.at)
        if ref.kind == "volume":
            return VariableError(f"undefined volume `{ref.name}`", "declare it under `volumes:`", at=ref.at)
        if ref.name == "data_dir":
            return VariableError("undefined variable `data_dir`", "add `data: true` to the unit", at=ref.at)
        known = did_you_mean(ref.name, {*self.values, *EARLY, *LATE} - {"data_dir"}, "known")
        hint = f"{known}\ndeclare it under `vars:`, or escape a shell variable as `$${{{ref.name}}}`"
        return VariableError(f"undefined variable `{ref.name}`", hint, at=ref.at)


def _join(directory: str, path: str) -> str:
    """Resolve a relative path against a directory, if there is one."""
    return path if is_rooted(path) or not directory else f"{directory.rstrip('/')}/{path.removeprefix('./')}"
