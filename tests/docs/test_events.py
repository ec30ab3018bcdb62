"""docs/reference/events.md lists exactly the event kinds that the code emits."""

import ast
import re
from collections.abc import Iterator

from headworks.model.event_kinds import HISTORY_KINDS
from support.docs import ROOT

KIND = re.compile(r"[A-Z][A-Za-z]+")
PLACES = {"record_event": 1, "HistoryEvent": 0}


def kinds_in(source: str) -> Iterator[str]:
    """The second argument of each call of `record_event`, or the first of `HistoryEvent`; for a name, whatever is
    assigned to it in the same function.
    """
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef) or function.name == "record_event":
            continue
        for call in ast.walk(function):
            if isinstance(call, ast.Call) and isinstance(call.func, ast.Name) and call.func.id in PLACES:
                kind = call.args[PLACES[call.func.id]]
                variable = kind.id if isinstance(kind, ast.Name) else None
                values = [kind] if variable is None else [
                    stmt.value
                    for stmt in ast.walk(function)
                    if isinstance(stmt, ast.Assign) and variable in [getattr(to, "id", "") for to in stmt.targets]
                ]  # fmt: skip
                for part in (part for value in values for part in ast.walk(value)):
                    if isinstance(part, ast.Constant) and isinstance(part.value, str) and KIND.fullmatch(part.value):
                        yield part.value


def test_every_kind_of_event_is_documented() -> None:
    files = [file for folder in ("core", "system") for file in (ROOT / "src/headworks" / folder).rglob("*.py")]
    written = {kind for file in files for kind in kinds_in(file.read_text("utf-8"))}
    page = (ROOT / "docs/reference/events.md").read_text("utf-8")
    documented = re.findall(r"^\| `(\w+)` \|", page, re.MULTILINE)
    assert len(written) > 20
    assert sorted(documented) == sorted(written) == sorted(HISTORY_KINDS)


def test_the_event_scan_finds_kinds_assigned_to_variables() -> None:
    source = (
        'def f(x):\n    kind = {1: "One"}.get(x, "Two") if x else "Three"\n    record_event(d, kind, "a")\n'
        '    record_event(d, "Four")\n    HistoryEvent("Five")'
    )
    assert sorted(kinds_in(source)) == ["Five", "Four", "One", "Three", "Two"]
