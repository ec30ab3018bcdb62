"""Imports a Procfile and the adjacent `.env`, following the conventions of foreman, honcho and Heroku.

foreman and honcho give each process its own PORT, starting at 5000 (or the value in `.env`) in steps of 100. Heroku
runs `release` before a new version starts, so it becomes a task.

Read next: `shell_lines.py`.
"""

import re
from collections.abc import Collection, Sequence
from typing import Any

from headworks.config.importers.draft import Draft, ForeignFile, Format
from headworks.config.importers.env_beside import ENV_FILE, variables_beside
from headworks.config.importers.keys import Key
from headworks.config.importers.shell_lines import command_of, outer_variables
from headworks.config.reading.diagnostics import Location

KEYS = (
    Key("process type", "services.*", "the name before the `:`"),
    Key("command", "services.*.command", "run in a shell only if necessary"),
    Key("release", "tasks.*", "also `postdeploy`; run it with `hw run release`"),
    Key(ENV_FILE, "env_file", "the file next to the Procfile, read when a unit starts"),
    Key("PORT", "services.*.env", "5000, 5100 … in process order; `PORT` in `.env` sets the first port"),
)
PORT, PORT_STEP = 5000, 100
PHASES = ("release", "postdeploy")
_LINE = re.compile(r"([A-Za-z0-9_-]+):\s*(.+)")


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add every process."""
    for file in files:
        env = variables_beside(file, draft)
        first = env.get("PORT", "")
        port = int(first) if first.isdecimal() else PORT
        for number, line in enumerate(file.text.splitlines(), 1):
            location = Location(file.path, number)
            if match := _LINE.match(line):
                settings = _settings(draft, location, match[2].strip(), env)
                if match[1] in PHASES:
                    draft.taken.add("release")
                    text = f"outside a deployed app, it runs only with `hw run {match[1]}`"
                    draft.to_check(location, match[1], text)
                    draft.task(match[1], {key: value for key, value in settings.items() if value}, location)
                else:
                    settings["env"] = {"PORT": port, **settings["env"]}
                    draft.service(match[1], {key: value for key, value in settings.items() if value}, location)
                port += PORT_STEP
            elif line.strip() and not line.lstrip().startswith("#"):
                draft.report.add(location, "invalid process declaration", "write `name: command`")
        draft.taken |= {"process type", "command", "PORT"}
        text = "an exited process is restarted, as on Heroku, whereas foreman and honcho stop all processes"
        draft.to_check(Location(file.path, 1), "all programs", text)


def _settings(draft: Draft, location: Location, line: str, known: Collection[str]) -> dict[str, Any]:
    """The settings common to services and tasks."""
    command = command_of(line)
    outer = outer_variables(command, {*known, "PORT"})
    for name in outer:
        draft.to_check(location, name, "read from the environment of `hw up`")
    env = {name: f"${{env:{name}:-}}" for name in outer}
    return {"command": command, "directory": draft.directory("", location.file), "env": env}


def _matches_format(file: ForeignFile) -> bool:
    lines = [line for line in file.text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    return file.name.startswith("Procfile") and bool(lines) and all(map(_LINE.match, lines))


FORMAT = Format(
    name="Procfile",
    files="`Procfile`, and the `.env` next to it",
    named=("Procfile", "Procfile.*"),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
