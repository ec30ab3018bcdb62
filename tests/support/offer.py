"""Describes this version's public interface as lines of text, for comparison with the previous release.

Each line is one item: `hw logs option --since TEXT`, `platform.yaml services.*.restart.delay string`. Offers may only
grow. `needs`, the required inputs, may only shrink for items that the release had.

`python -m support.offer` prints the lines of the commit that is checked out. `offers/COMMIT/` holds those of the
release, the output of `answers.py` there, and in `removed.txt` the items that have since been removed on purpose.
"""

import importlib
import inspect
import json
import lzma
import re
import sys
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

ROOT = Path(__file__).parents[2]
PINNED = Path(__file__).parent / "offers/9fc39e59"
MODULES = ("headworks.unit", "headworks.unit.aio", "headworks.unit.topics", "headworks.client", "headworks.errors")
NEEDS = " needs "  # separates an item from its required input


def pinned(name: str) -> set[str]:
    """The recorded `offer` or `answers` of the previous release."""
    return set(lzma.decompress((PINNED / f"{name}.txt.xz").read_bytes()).decode().splitlines())


def removal_patterns() -> list[re.Pattern[str]]:
    """The entries of `removed.txt`."""
    entries = (line for line in (PINNED / "removed.txt").read_text().splitlines() if line and line[0] != "#")
    return [re.compile(re.escape(entry).replace("…", ".*")) for entry in entries]


def listed_as_removed(lines: set[str]) -> set[str]:
    """The lines that `removed.txt` covers."""
    return {line for pattern in removal_patterns() for line in filter(pattern.fullmatch, lines)}


def broken(before: set[str], now: set[str]) -> list[str]:
    """The items that were removed or became required since the release."""
    new = [line for line in now - before if NEEDS in line]
    all_before = "\n" + "\n".join(before)
    needed = [line for line in new if f"\n{line.partition(NEEDS)[0]} " in all_before]
    offered = {*map(_as_typed, now), *(_as_typed(line).replace(" argument many ", " argument one ") for line in now)}
    missing = [line for line in before if NEEDS not in line and _as_typed(line) not in offered]
    return [f"is gone: {line}" for line in sorted(missing)] + [f"must be given now: {line}" for line in sorted(needed)]


def _as_typed(line: str) -> str:
    """Without the name of an argument, which users never type."""
    return re.sub(r"( argument) \S+", r"\1", line)


def lines() -> list[str]:
    """The whole interface, sorted."""
    return sorted({*commands(), *exit_codes(), *configuration(), *routes(), *python()})


def commands() -> Iterator[str]:
    """The command line: commands, options, arguments."""
    from headworks.cli.main import hw

    yield from _command(hw, click.Context(hw, info_name="hw"))


def _command(command: click.Command, context: click.Context) -> Iterator[str]:
    path = context.command_path
    yield f"{path} command"
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            takes = [""] if parameter.is_flag else _values(parameter.type)
            yield from (
                f"{path} option {name}{value}"
                for name in (*parameter.opts, *parameter.secondary_opts)
                for value in takes
            )
            if parameter.required:
                yield f"{path}{NEEDS}{parameter.opts[0]}"
        else:
            many = "many" if parameter.nargs == -1 else "one"
            yield from (f"{path} argument {parameter.name} {many}{value}" for value in _values(parameter.type))
            if parameter.required:
                yield f"{path}{NEEDS}{parameter.name}"
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            yield from _command(below, click.Context(below, parent=context, info_name=name))


def _values(kind: click.ParamType) -> list[str]:
    return [f" {choice}" for choice in kind.choices] if isinstance(kind, click.Choice) else [" value"]


def exit_codes() -> Iterator[str]:
    """Exit codes by their names."""
    from headworks.exit_codes import Exit

    yield from (f"exit {int(code)} {code.name}" for code in Exit)


def configuration() -> Iterator[str]:
    """The keys of platform.yaml and of app files, and the values that they take."""
    for name in ("platform", "app"):
        schema = json.loads((ROOT / "schemas" / f"{name}.schema.json").read_text())
        yield from (f"{name}.yaml {entry}" for entry in taken(schema, schema, given=True))


def routes() -> Iterator[str]:
    """The API: routes, query parameters, and request and response fields."""
    from headworks.system.api.openapi import document

    whole = json.loads(document())
    for path, methods in whole["paths"].items():
        for method, call in methods.items():
            at = f"{method.upper()} {path}"
            yield f"{at} route"
            yield from (f"{at} {entry['in']} {entry['name']}" for entry in call.get("parameters", []))
            if "application/json" in call.get("requestBody", {}).get("content", {}):
                body = call["requestBody"]["content"]["application/json"]["schema"]
                yield from (f"{at} body {entry}" for entry in taken(body, whole, given=True))
            for status, answer in call["responses"].items():
                for content in answer.get("content", {}).values():
                    yield from (f"{at} {status} {entry}" for entry in taken(content["schema"], whole, given=False))


def taken(
    schema: dict[str, Any], whole: dict[str, Any], *, given: bool, at: str = "", above: tuple[str, ...] = ()
) -> Iterator[str]:
    """The fields of a JSON schema with their types and constants. Required fields are needs if `given` by the caller,
    and offers in a response.
    """
    if "$ref" in schema:
        name = schema["$ref"]
        if name in above:
            yield f"{at or '.'} as {name.rpartition('/')[2]}"
            return
        schema, above = _found(whole, name), (*above, name)
    for kind in ("anyOf", "oneOf", "allOf"):
        for item in schema.get(kind, []):
            yield from taken(item, whole, given=given, at=at, above=above)
    kinds = schema.get("type", [])
    yield from (f"{at or '.'} {item}" for item in ([kinds] if isinstance(kinds, str) else kinds))
    yield from (f"{at or '.'} = {json.dumps(item)}" for item in schema.get("enum", []))
    if "const" in schema:
        yield f"{at or '.'} = {json.dumps(schema['const'])}"
    for name, below in schema.get("properties", {}).items():
        yield from taken(below, whole, given=given, at=f"{at}.{name}".lstrip("."), above=above)
    for name in schema.get("required", []):
        yield f"{at or '.'}{NEEDS if given else ' always '}{name}"
    for key in ("additionalProperties", "items"):
        if isinstance(schema.get(key), dict):
            part = "*" if key == "additionalProperties" else "[]"
            yield from taken(schema[key], whole, given=given, at=f"{at}.{part}".lstrip("."), above=above)


def _found(whole: dict[str, Any], ref: str) -> dict[str, Any]:
    resolved: Any = whole
    for part in ref.removeprefix("#/").split("/"):
        resolved = resolved[part]
    assert isinstance(resolved, dict)
    return resolved


def python() -> Iterator[str]:
    """The public Python API: functions, classes, methods and arguments."""
    for name in MODULES:
        module = importlib.import_module(name)
        public = getattr(module, "__all__", None) or [
            attribute
            for attribute, value in vars(module).items()
            if not attribute.startswith("_") and getattr(value, "__module__", None) == name
        ]
        for word in public:
            yield from _python(f"{name}.{word}", getattr(module, word))


def _python(path: str, value: Any) -> Iterator[str]:
    if inspect.isclass(value):
        yield f"{path} class"
        yield from (f"{path} is {item.__name__}" for item in value.__mro__[1:-1])
        yield from (f"{path} field {item}" for item in getattr(value, "_fields", ()))
        for name, below in inspect.getmembers(value):
            if not name.startswith("_") or name in ("__init__", "__enter__", "__iter__", "__aenter__", "__aiter__"):
                yield from _python(f"{path}.{name}", below)
    elif typing.get_origin(value) is typing.Union:  # recorded as a function, which it resembles until Python 3.14
        yield from _python(path, lambda *args, **kwargs: None)
    elif callable(value):
        yield f"{path} function"
        if getattr(value, "__objclass__", None) is BaseException:  # has a signature since Python 3.13
            return
        try:
            arguments = inspect.signature(value).parameters.values()
        except ValueError:  # a builtin without a signature
            return
        for position, item in enumerate(arguments):
            where = position if item.kind is item.POSITIONAL_OR_KEYWORD else item.kind.name.lower()
            yield f"{path} argument {item.name} {where}"
            if item.default is item.empty and item.kind not in (item.VAR_POSITIONAL, item.VAR_KEYWORD):
                yield f"{path}{NEEDS}{item.name}"


if __name__ == "__main__":
    sys.stdout.write("\n".join(lines()) + "\n")
