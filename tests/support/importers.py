"""Import stories: a file in another tool's format, and the output of `hw import`.

Each story in a file consists of `=== name.toml: title`, the input, `---`, and the output. A line `@@ name` in the input
starts another file in the same directory; with `@@+ name`, that file is imported too.

`PYTHONPATH=tests python -m support.importers` writes the current output into the files and the manual. Review the diff
before committing.
"""

import os
import re
import tempfile
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path

from headworks.config.importers import Converted, convert
from headworks.config.reading.diagnostics import render
from headworks.errors import Error
from support.config import parts_of
from support.docs import ROOT, blocks

PAGE = ROOT / "docs/programs/migrating.md"
HOW_TO = blocks(PAGE)
STORIES = sorted((Path(__file__).parents[1] / "stories" / "importers").glob("*.txt"))


@dataclass(frozen=True)
class Story:
    file: str
    title: str
    text: str
    expected: str


def stories(path: Path) -> list[Story]:
    parsed = []
    for head, text, expected in parts_of(path):
        file, _, title = head.partition(": ")
        parsed.append(Story(file, title, text + "\n", expected.rstrip("\n")))
    return parsed


def seen(story: Story) -> str:
    """The generated file or the errors, with relative paths."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        for part in re.split(r"\n@@\+? ", f"{story.file}\n{story.text}"):
            name, _, text = part.partition("\n")
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            Path(name).write_text(text, encoding="utf-8")
        try:
            return convert(
                story.file, *re.findall(r"^@@\+ (.*)$", story.text, re.MULTILINE), zone="Europe/London"
            ).text.rstrip("\n")
        except Error as error:
            return render(error)


def write(path: Path) -> None:
    """Update a story file with the current output."""
    parts = [f"=== {story.file}: {story.title}\n{story.text}---\n{seen(story)}\n" for story in stories(path)]
    path.write_text("\n".join(parts), encoding="utf-8")


def converted(name: str, folder: Path) -> Converted:
    """The import of a sample of the manual."""
    (block,) = (candidate for candidate in HOW_TO if candidate.file == name)
    (folder / name).write_text(block.text)
    return convert(folder / name, zone="Europe/London", platform="plant")


def without_comments(text: str) -> str:
    """A file as the manual shows it."""
    return "".join(line for line in text.splitlines(keepends=True) if not line.startswith("#")).lstrip()


def write_page() -> None:
    """Update the manual with the current output for its samples."""
    text = PAGE.read_text(encoding="utf-8")
    with tempfile.TemporaryDirectory() as folder:
        for block in HOW_TO:
            if name := block.word("imported"):
                fence = f"```yaml imported={name}\n"
                text = text.replace(fence + block.text, fence + without_comments(converted(name, Path(folder)).text))
    PAGE.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    for file in STORIES:
        write(file)
        print(f"wrote {os.fspath(file)}")
    write_page()
