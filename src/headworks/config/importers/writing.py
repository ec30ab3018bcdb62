"""Renders a `platform.yaml` in hand-written style, with the remarks as header comments.

Read next: `merging.py`, which produces the content.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from textwrap import wrap
from typing import Any

from headworks.config.importers.draft import LEFT_OUT, RENAMED, RUNS_TWICE, TO_CHECK, Remark
from headworks.config.yaml_writing import Inline, yaml_lines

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
    top = {key: _styled(value, 0, key) for key, value in settings.items()}
    parts = [[f"# {line}" for line in head]]
    if top:
        parts.append(yaml_lines(top))
    for key, section in content.items():
        if section and key not in settings:
            parts.append(yaml_lines({key: {name: _styled(value, 1, name) for name, value in section.items()}}))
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


def _styled(value: Any, depth: int, key: str) -> Any:
    """Mark the collections that fit on the line of their key. Units and classes get a line per setting."""
    if not isinstance(value, dict | list):
        return value
    is_unit = depth == 1 and isinstance(value, dict) and len(value) > 1
    has_text_block = isinstance(value, list) and any(isinstance(item, str) and "\n" in item for item in value)
    width = 2 * depth + len(str(key)) + len(yaml_lines(Inline(value))[0])
    if width < WIDTH and not is_unit and not has_text_block:
        return Inline(value)
    if isinstance(value, list):
        return list(map(Inline, value))
    return {name: _styled(item, depth + 1, name) for name, item in value.items()}
