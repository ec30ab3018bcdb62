"""Regenerates everything that is derived from the source: reference pages, tables in the manual, schemas and stubs.

Run `python scripts/generate.py`. `tests/tidy/test_manual.py` fails if a page is outdated. A hand-written page includes
a table with `<!-- generated: NAME -->` and `<!-- end generated -->`. NAME is a key of `TABLES`, or selects the options
of connectors, as in `options of source mqtt, target mqtt`. `… without source http` omits the options that the page has
already listed for that connector.
"""

import ast
import inspect
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path

from headworks.cli import reference as commands
from headworks.config.importers import page as import_keys
from headworks.config.schema import describe
from headworks.connector_api.declaration import Option
from headworks.connector_api.registry import SOURCES, TARGETS
from headworks.model import event_kinds
from headworks.model.health.conditions import Kind
from headworks.streams.protocol.registry import APIS
from headworks.system.api import openapi
from headworks.system.api.monitoring import metrics
from response_types import STUB, stub_text
from sql_differences import HEADER as SQL_HEADER
from sql_differences import differences

ROOT = Path(__file__).resolve().parents[1]
GENERATED_TABLE = re.compile(r"<!-- generated: ([^\n]+) -->\n.*?<!-- end generated -->", re.DOTALL)
CONNECTORS = {"source": SOURCES, "target": TARGETS}


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render a Markdown table."""
    lines = [f"| {' | '.join(cells)} |" for cells in (header, *rows)]
    lines.insert(1, "|---" * len(header) + "|")
    return "\n".join(lines)


def kinds_table(descriptions: Mapping[str, str]) -> str:
    """Kinds of events or conditions, with their meanings."""
    return table(("Kind", "Meaning"), [(f"`{kind}`", text) for kind, text in descriptions.items()])


def conditions_table() -> str:
    """The members of `Kind` with their docstrings, which Python keeps only in the source."""
    docstrings = {}
    for statements in pairwise(ast.iter_child_nodes(ast.parse(inspect.getsource(Kind)).body[0])):
        match statements:
            case ast.Assign(value=ast.Constant(str(kind))), ast.Expr(ast.Constant(str(docstring))):
                docstrings[kind] = " ".join(docstring.split())
    if missing := [kind.name for kind in Kind if kind not in docstrings]:
        raise ValueError(f"cannot list the conditions: no docstring for {', '.join(missing)}")
    return kinds_table(docstrings)


def options_table(selection: str) -> str:
    """Each option of the connectors once; `selection` is a list such as `source mqtt, target mqtt`."""
    connectors, _, listed = selection.partition(" without ")
    omitted = option_rows(listed) if listed else []
    rows = [row for row in option_rows(connectors) if row not in omitted]
    return table(("Option", "Default", "Meaning"), dict.fromkeys(rows))


def option_rows(connectors: str) -> list[tuple[str, str, str]]:
    """The name, default and meaning of each option of the listed connectors."""
    return [
        (f"`{name}`", option.default, option.meaning)
        for role, scheme in map(str.split, connectors.split(","))
        for name, option in CONNECTORS[role][scheme].options.items()
        if isinstance(option, Option)
    ]


def guarantees_table() -> str:
    """The delivery guarantees that `hw why` prints, with the connectors that give them."""
    schemes: dict[tuple[str, str], list[str]] = {}
    for role, connectors in CONNECTORS.items():
        for scheme, connector in connectors.items():
            schemes.setdefault((role, connector.guarantee), []).append(f"`{scheme}`")
    rows = [(role, ", ".join(names), guarantee) for (role, guarantee), names in schemes.items()]
    return table(("End", "Connectors", "Guarantee"), rows)


def kafka_requests_table() -> str:
    """The requests and versions that the embedded broker advertises."""
    return table(("Request", "Versions"), [(api.name, f"{api.first}–{api.last}") for api in APIS.values()])


TABLES: dict[str, Callable[[], str]] = {
    "endpoints": openapi.reference,
    "metrics": metrics.reference,
    "conditions": conditions_table,
    "delivery guarantees": guarantees_table,
    "SQL differences": lambda: table(SQL_HEADER, differences()),
    "Kafka requests": kafka_requests_table,
    "unit events": partial(kinds_table, event_kinds.UNIT_EVENTS),
    "schedule events": partial(kinds_table, event_kinds.SCHEDULE_EVENTS),
    "request events": partial(kinds_table, event_kinds.REQUEST_EVENTS),
    "deployment events": partial(kinds_table, event_kinds.DEPLOYMENT_EVENTS),
    "platform events": partial(kinds_table, event_kinds.PLATFORM_EVENTS),
    "health events": partial(kinds_table, event_kinds.HEALTH_EVENTS),
    "alert events": partial(kinds_table, event_kinds.ALERT_EVENTS),
}


def with_current_tables(page: str) -> str:
    """The text of a page, with each marked table replaced."""

    def render(marker: re.Match[str]) -> str:
        name = marker[1]
        text = options_table(name.removeprefix("options of ")) if name.startswith("options of ") else TABLES[name]()
        return f"<!-- generated: {name} -->\n\n{text.strip()}\n\n<!-- end generated -->"

    return GENERATED_TABLE.sub(render, page)


def generated_files() -> dict[Path, str]:
    """The current content of the schemas, and of each page that is wholly or partly generated."""
    files = {ROOT / name: text for name, text in describe.generated().items()}
    files[ROOT / commands.COMMANDS_FILE] = commands.command_page()
    files[ROOT / commands.EXITS_FILE] = commands.exit_page()
    files[ROOT / import_keys.PAGE_FILE] = import_keys.page()
    for path in ROOT.glob("docs/**/*.md"):
        page = path.read_text()
        if GENERATED_TABLE.search(page):
            files[path] = with_current_tables(page)
    return files


if __name__ == "__main__":
    for file, content in (generated_files() | {STUB: stub_text()}).items():
        file.write_text(content)
