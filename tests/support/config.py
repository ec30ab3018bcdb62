"""Helpers for configuration tests: loading text, and stories of errors.

A story file holds a sequence of stories:

    === title
    text of platform.yaml
    @@ more.yaml
    text of another file of the same folder
    ---
    what a person sees

`PYTHONPATH=tests python -m support.config` rewrites the files with the current output. Review the diff before
committing.
"""

import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from headworks.config import Checks, Loaded, load
from headworks.config.reading.diagnostics import ConfigError

STORIES = sorted((Path(__file__).parents[1] / "stories" / "config").glob("*.txt"))
# Host checks run against a fake host: no user is root, and PATH starts with a missing directory.
CHECKS = Checks(machine=True, environment={"SITE": "north"}, interpreter_dir="/no-such-folder")


@dataclass(frozen=True)
class Story:
    title: str
    files: dict[str, str]
    expected: str


def parts_of(path: Path) -> Iterator[tuple[str, str, str]]:
    """The title line, input and expected output of each story in a file."""
    for part in path.read_text(encoding="utf-8").split("=== ")[1:]:
        title, _, rest = part.partition("\n")
        text, _, expected = rest.partition("\n---\n")
        yield title, text, expected


def stories(path: Path) -> list[Story]:
    parsed = []
    for title, text, expected in parts_of(path):
        first, *others = (text + "\n").split("@@ ")
        files = {"platform.yaml": first}
        for other in others:
            name, _, body = other.partition("\n")
            files[name.strip()] = body
        parsed.append(Story(title.strip(), files, expected.strip()))
    return parsed


def written(all_of_them: list[Story]) -> str:
    """The text of a story file."""
    parts = []
    for story in all_of_them:
        texts = [text if name == "platform.yaml" else f"@@ {name}\n{text}" for name, text in story.files.items()]
        parts.append(f"=== {story.title}\n{''.join(texts).rstrip()}\n---\n{story.expected}\n")
    return "\n".join(parts)


def seen(story: Story, folder: Path) -> str:
    """The output of `hw validate` for the story's files."""
    for name, text in story.files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    try:
        loaded = load(folder, checks=CHECKS)
    except ConfigError as error:
        return error.render().replace(f"{folder}/", "").replace(str(folder), "FOLDER").strip()
    output = [f"warning: {warning.render()}".replace(f"{folder}/", "") for warning in loaded.warnings]
    return "\n".join([*output, f"valid: {', '.join(loaded.spec.units) or 'no units'}"])


def loaded_from(folder: Path, text: str, checks: Checks | None = None) -> Loaded:
    """Load a string as the platform.yaml of a directory."""
    path = folder / "platform.yaml"
    path.write_text(text, encoding="utf-8")
    return load(path, checks=checks)


def rewrite() -> None:
    """Update all story files with the current output."""
    for path in STORIES:
        rewritten = []
        for story in stories(path):
            with tempfile.TemporaryDirectory(prefix="hw-") as folder:
                rewritten.append(replace(story, expected=seen(story, Path(folder))))
        path.write_text(written(rewritten), encoding="utf-8")


if __name__ == "__main__":
    rewrite()
