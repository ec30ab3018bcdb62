"""Renders a `platform.yaml` in hand-written style, with the remarks as header comments.

Read next: `merging.py`, which produces the content.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from textwrap import wrap
from typing import Any

import yaml

from headworks.config.importers.draft import LEFT_OUT, RENAMED, RUNS_TWICE, TO_CHECK, Remark

WIDTH = 110  # of comments and single-line values
TITLES = {
    LEFT_OUT: "Left out because Headworks has no equivalent (line numbers refer to the original file):",
    TO_CHECK: "Check these settings, which behave differently in Headworks:",
    RENAMED: "Renamed:",
    RUNS_TWICE: "Before you start the platform, disable these in the old scheduler so that they do not run twice:",
}


def text_of(content: Mapping[str, Any], comments: Sequence[str], remarks: Sequence[Remark]) -> str:
    """Render the file, preserving the key order of `content`."""
    show_files = len({remark.location.file for remark in remarks}) > 1
    head = [line for comment in comments for line in wrap(comment, WIDTH, break_on_hyphens=False)]
    for kind, title in TITLES.items():
        if of_kind := [remark for remark in remarks if remark.kind == kind]:
            head += [
                title,
                *(line for text in _group_remarks(of_kind, show_files) for line in _wrapped(text)),
            ]
    settings = {key: value for key, value in content.items() if not isinstance(value, dict)}
    head = ["".join(char if char.isprintable() else "?" for char in line) for line in head]
    parts = [[f"# {line}" for line in head], ["version: 2", *(_lines(settings, ""))]]
    parts += [[f"{key}:", *_lines(value, "  ")] for key, value in content.items() if value and key not in settings]
    return "\n".join("\n".join([*lines, ""]) for lines in parts)


def _wrapped(text: str) -> list[str]:
    return wrap(text, WIDTH, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False)


def _group_remarks(remarks: Sequence[Remark], show_files: bool) -> Iterator[str]:
    """Yield one line per distinct remark, listing its keys. File names are included if there are several files."""
    for text in dict.fromkeys(remark.text for remark in remarks):
        keys = [
            f"{item.key} ({os.path.basename(item.location.file) + ':' if show_files else ''}{item.location.line})"
            for item in remarks
            if item.text == text
        ]
        yield f"- {', '.join(keys)}: {text}"


def _lines(entries: Mapping[str, Any], indent: str) -> Iterator[str]:
    """Render a map. Short values stay on one line; units and classes get a line per setting."""
    for key, value in entries.items():
        name, flow = _flow(key), _flow(value)
        unit = indent == "  " and isinstance(value, dict) and len(value) > 1
        is_long = unit or len(indent + name + flow) >= WIDTH or (isinstance(value, list) and any(map(_block, value)))
        if not value or not isinstance(value, dict | list) or not is_long:
            yield from _value(f"{indent}{name}:", value, indent)
        elif isinstance(value, dict):
            yield f"{indent}{name}:"
            yield from _lines(value, indent + "  ")
        else:
            yield f"{indent}{name}:"
            for item in value:
                yield from _value(f"{indent}  -", item, indent + "  ")


def _value(head: str, value: Any, indent: str) -> Iterator[str]:
    """Render the value after a key or dash. Multi-line strings become block scalars where YAML allows it."""
    if block := _block(value):
        yield f"{head} {block}"
        yield from (f"{indent}  {line}" if line else "" for line in value.removesuffix("\n").split("\n"))
    else:
        yield f"{head} {_flow(value)}"


def _block(value: Any) -> str:
    """The block scalar indicator for a multi-line string, or an empty string if it does not apply."""
    if not isinstance(value, str) or "\n" not in value.rstrip("\n") or value[0].isspace() or value.endswith("\n\n"):
        return ""
    if not all(line.replace("\t", " ").isprintable() for line in value.split("\n")):
        return ""
    return "|" if value.endswith("\n") else "|-"


class _Dumper(yaml.SafeDumper):
    """Writes multi-line strings on one line, in double quotes."""


def _text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style='"' if "\n" in text else None)


_Dumper.add_representer(str, _text)


def _flow(value: Any) -> str:
    """Render a value in flow style."""
    text = yaml.dump(
        value, Dumper=_Dumper, default_flow_style=True, sort_keys=False, allow_unicode=True, width=float("inf")
    )
    return str(text).removesuffix("\n").removesuffix("\n...")
