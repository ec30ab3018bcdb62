"""Imports Copo's `copo.toml`.

Copo runs a process once per trigger and never restarts it, so each becomes a task. Long-running processes belong under
`services:`, but the file does not identify them; a comment in the output points this out.

Read next: `source.py`.
"""

import re
from collections.abc import Sequence
from typing import Any

from headworks.config.importers import toml
from headworks.config.importers.draft import Draft, ForeignFile, Format
from headworks.config.importers.keys import Key
from headworks.config.importers.source import SourceMapping
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.variables import escape
from headworks.config.reading.yaml_nodes import MappingNode

_CONTEXT = 'define shared records in the program that writes them: `unit.shared("NAME").define(…)`'
KEYS = (
    Key("application.name", "platform"),
    Key("processes.name", "tasks.*", "like a Copo process, a task runs once per trigger"),
    Key("processes.executable_path", "tasks.*.command", "the first list item (the program)"),
    Key("processes.file_path", "tasks.*.command", "the second list item"),
    Key("processes.args", "tasks.*.command", "the remaining list items"),
    Key("processes.depends_on", "tasks.*.depends_on", "for `DependenceFinish`: `trigger: {after: …}`"),
    Key("processes.trigger_type", "tasks.*.trigger", "`OnStart`, `Manual`, `Cron`, `DependenceFinish`"),
    Key("processes.trygger_definition", "tasks.*.trigger.cron", "`trigger_definition` is also accepted"),
    Key("processes.internal_name", "", "a unit's full name is always `APP/UNIT`"),
    Key("context.max_records", "", _CONTEXT),
    Key("context.headers", "", _CONTEXT),
)
SUFFIXES = (".toml",)
TOP = ("processes",)
TRIGGERS = {"onstart": "OnStart", "manual": "Manual", "cron": "Cron", "dependencefinish": "DependenceFinish"}


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add a task for each process."""
    for file in files:
        if table := toml.read(file.text, file.path, draft.report):
            _read_file(SourceMapping(draft, table), draft)


def _read_file(top: SourceMapping, draft: Draft) -> None:
    application, context = (_section(top, name) for name in ("application", "context"))
    draft.platform = application.text("name", needed=True)
    processes = [SourceMapping(draft, item, "processes") for item in top.maps("processes")]
    known = {item.text("name") for item in processes}
    for process in processes:
        name = process.text("name", needed=True)
        draft.task(name, _task(process, known), process.location("name"))
    for entry in (application, context, *processes, top):
        entry.report_unread()


def _section(top: SourceMapping, name: str) -> SourceMapping:
    node = top.node(name)
    return SourceMapping(top.draft, node if isinstance(node, MappingNode) else MappingNode(top.location(name)), name)


def _task(process: SourceMapping, known: set[str]) -> dict[str, Any]:
    words = [process.text("executable_path", needed=True), process.text("file_path")]
    command = [word for word in words if word] + [arg.text for arg in process.texts("args", keeps_empty=True)]
    needs = {}
    for dependency in process.texts("depends_on"):
        if dependency.text in known:
            needs[dependency.text] = "succeeded"
        else:
            hint = did_you_mean(dependency.text, known, "processes")
            process.draft.report.add(dependency.location, f"unknown process `{dependency.text}`", hint)
    return {"command": [_literal(word) for word in command], **_trigger(process, needs)}


def _trigger(process: SourceMapping, needs: dict[str, str]) -> dict[str, Any]:
    written = process.text("trigger_type") or "Manual"
    kind = TRIGGERS.get("".join(filter(str.isalnum, written.lower())))
    cron = process.text("trigger_definition").strip()
    location, report = process.location("trigger_type"), process.draft.report
    waits = {"depends_on": needs} if needs else {}
    if kind == "DependenceFinish":
        if not needs:
            report.add(
                location, "the process is triggered by its dependencies but has none", 'add `depends_on = ["name"]`'
            )
        return {"trigger": {"after": needs}}
    if kind == "Cron":
        if not cron:
            report.add(location, "the process has no schedule", 'add `trygger_definition = "0 6 * * *"`')
        return {"trigger": {"cron": _five_fields(cron)}, **waits}
    if kind is None:
        report.add(location, f"unknown trigger `{written}`", did_you_mean(written, TRIGGERS.values()))
    return {"trigger": "on-start" if kind == "OnStart" else "manual", **waits}


def _five_fields(cron: str) -> str:
    """Drop redundant second and year fields. Copo's examples have seven fields."""
    fields = cron.split()
    if len(fields) == 7 and fields[6] in ("*", "?"):
        fields.pop()
    if len(fields) == 6 and fields[0] == "0":
        fields.pop(0)
    return " ".join(fields)


def _literal(text: str) -> str:
    """Escape `${`, because Copo has no variables."""
    return escape(text)


def _matches_format(file: ForeignFile) -> bool:
    return file.name.lower().endswith(SUFFIXES) and bool(re.search(r"\[\[[ \t]*processes[ \t]*\]\]", file.text))


FORMAT = Format(
    name="Copo",
    files="`copo.toml`, or TOML with `[[processes]]`",
    named=("copo.toml",),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
