"""Golden-file tests of the CLI's views: an API response and the text that is rendered from it.

Each `*.txt` here holds stories, separated by lines of `====`: comments, a line `VIEW [width=80] [wide]`, the response
as JSON, `----`, and the text. The clock is fixed at 12:00:00 on 2026-05-04 (UTC); `…_at` fields may be offsets in
seconds, such as `"-90"`. After changing a view:

    REWRITE_STORIES=1 pytest tests/stories/cli       and read the difference before you commit it
"""

import json
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from headworks.cli.commands import doctor, graph, history, ps, schedules, status, units, why
from headworks.cli.text import Display

NOW = 1_777_896_000.0
VIEWS: dict[str, Callable[[Any, Display], list[str]]] = {
    "ps": ps.view,
    "events": history.event_lines,
    "requests": history.request_table,
    "family": history.request_tree,
    "next": schedules.firing_table,
    "why": why.view,
    "doctor": doctor.view,
    "change": units.request_lines,
    "graph": lambda answer, look: graph.tree(graph.edges(answer), look),
    "mermaid": lambda answer, look: graph.mermaid(graph.edges(answer)),
    "dot": lambda answer, look: graph.dot(graph.edges(answer)),
    "status": lambda answer, look: status.platform_view(answer["status"], look, answer["more"]),
    "unit": lambda answer, look: status.unit_view(answer["unit"], look, answer["more"]),
}


class Story(NamedTuple):
    """A parsed story."""

    file: Path
    number: int
    head: str  # comments, the view and the response
    expected: str

    def told(self) -> str:
        """The current output of the view."""
        lines = [line for line in self.head.splitlines() if not line.startswith("#")]
        view, *options = lines[0].split()
        given = dict(option.partition("=")[::2] for option in options)
        look = Display(NOW, int(given["width"]) if "width" in given else None, wide="wide" in given)
        answer = _with_instants(json.loads("\n".join(lines[1:])))
        return "\n".join(line.rstrip() for line in VIEWS[view](answer, look))


def _with_instants(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            key: NOW + float(inner)
            if isinstance(inner, str) and (key == "at" or key.endswith("_at"))
            else _with_instants(inner)
            for key, inner in value.items()
        }
    return [_with_instants(inner) for inner in value] if isinstance(value, list) else value


def stories() -> Iterator[Story]:
    for file in sorted(Path(__file__).parent.glob("*.txt")):
        for number, text in enumerate(file.read_text().strip("\n").split("\n====\n"), 1):
            head, _, expected = text.partition("\n----")
            yield Story(file, number, head, expected.strip("\n"))


@pytest.fixture(autouse=True)
def _in_utc() -> Iterator[None]:
    """Times are shown in the local zone, so pin it to UTC."""
    before = os.environ.get("TZ")
    os.environ["TZ"] = "UTC"
    time.tzset()
    yield
    del os.environ["TZ"]
    if before is not None:
        os.environ["TZ"] = before
    time.tzset()


@pytest.mark.parametrize("story", list(stories()), ids=lambda story: f"{story.file.stem}-{story.number}")
def test_cli_output_matches_the_story(story: Story) -> None:
    output = story.told()
    if os.environ.get("REWRITE_STORIES"):
        text = story.file.read_text()
        block = f"{story.head}\n----" + (f"\n{story.expected}" if story.expected else "")
        assert block in text
        story.file.write_text(text.replace(block, f"{story.head}\n----\n{output}", 1))
    else:
        assert output == story.expected
