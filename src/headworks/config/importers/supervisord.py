"""Imports supervisord.conf and the files that it includes.

supervisord expands `%(name)s` before it parses a value. The importer substitutes constants immediately, and
`%(ENV_NAME)s` becomes `${env:NAME}`. `%(process_num)d` counts from 0 and instances from 1, so a program that uses it
becomes one service per number, which preserves its ports and names.

Read next: `ini.py`.
"""

import os
import re
import shlex
import socket
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from glob import glob
from itertools import batched
from typing import Any

from headworks.config.importers import ini
from headworks.config.importers.draft import Draft, ForeignFile, Format, read_file
from headworks.config.importers.keys import NO_MEMORY_LIMIT, Key
from headworks.config.importers.placeholders import Placeholders
from headworks.config.importers.restarts import note_restarts, restart_limit, unless_exit
from headworks.config.importers.source import SourceMapping
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.variables import concatenate, escape
from headworks.config.reading.yaml_nodes import MappingNode, ScalarNode
from headworks.errors import Error
from headworks.foundation.durations import duration_text
from headworks.native import signals

_OUTPUT = "output goes to `hw logs NAME` instead; update any program that reads this file"
_SUPERVISORD_ONLY = "applies only to supervisord itself"
_EVENTS = "supervisord events are not supported; use `hw events`, or a task with `trigger: {after: {NAME: failed}}`"
_ORDER = "units start in parallel; order them with `depends_on: {NAME: ready}`"
_FAILED = "use a task with `trigger: {after: {NAME: failed}}`"
_ANY_FAILED = "to cover all units, use `trigger: {data: {topic: events, where: …}}`"
KEYS = (
    Key("program.command", "services.*.command"),
    Key("program.process_name", "services.*", "only if it uses `%(process_num)d`; otherwise the program name is used"),
    Key("program.numprocs", "services.*.instances", "one service per process if `%(process_num)d` is used"),
    Key("program.numprocs_start", "services.*.vars"),
    Key("program.directory", "services.*.directory"),
    Key("program.environment", "services.*.env", "`%(ENV_X)s` becomes `${env:X}`, from the environment of `hw up`"),
    Key("program.user", "services.*.user"),
    Key("program.umask", "services.*.umask"),
    Key("program.autostart", "services.*.trigger", "`false`: `manual`"),
    Key("program.autorestart", "services.*.restart.policy", "`unexpected`: `always`, with `exitcodes` in `prevent`"),
    Key("program.exitcodes", "services.*.success_exit"),
    Key("program.startsecs", "services.*.ready.alive", "0 without `autorestart` becomes an `on-start` task"),
    Key("program.startretries", "services.*.restart.intensity", "more than 50 becomes unlimited"),
    Key("program.stopsignal", "services.*.stop.signal"),
    Key("program.stopwaitsecs", "services.*.stop.grace"),
    Key("program.stopasgroup", "services.*.stop.to", "`false`: `main`"),
    Key("program.killasgroup", "services.*.stop.to", "all of a unit's processes are always killed after `grace`"),
    Key("program.redirect_stderr", "services.*.stderr"),
    Key("program.stdout_logfile_maxbytes", "services.*.logs.keep", "including backups and the `stderr` logs"),
    Key("program.stdout_logfile_backups", "services.*.logs.keep"),
    Key("program.stderr_logfile_maxbytes", "services.*.logs.keep"),
    Key("program.stderr_logfile_backups", "services.*.logs.keep"),
    Key("program.depends_on", "services.*.depends_on", "from the Go implementation of supervisord"),
    Key("program.socket", "services.*.listen", "in `[fcgi-program:…]`; the socket is still passed as stdin"),
    Key("program.stdout_logfile", "", _OUTPUT),
    Key("program.stderr_logfile", "", _OUTPUT),
    Key("program.stdout_syslog", "", "forward the output to syslog with `hw logs -f NAME | logger -t NAME`"),
    Key("program.stderr_syslog", "", "forward the output to syslog with `hw logs -f NAME | logger -t NAME`"),
    Key("program.priority", "", _ORDER),
    Key("program.stdout_capture_maxbytes", "", _EVENTS),
    Key("program.stderr_capture_maxbytes", "", _EVENTS),
    Key("program.stdout_events_enabled", "", _EVENTS),
    Key("program.stderr_events_enabled", "", _EVENTS),
    Key("program.serverurl", "", "the unit API locates the platform automatically: `from headworks import unit`"),
    Key("program.socket_backlog", "", "the backlog is fixed at 4096 connections"),
    Key("program.socket_owner", "", "the socket is owned by the user that runs the platform"),
    Key("program.socket_mode", "", "the platform's umask determines the socket's mode"),
    Key("group.programs", "services.*.labels", "`hw restart --label group=NAME`"),
    Key("group.priority", "", _ORDER),
    Key("include.files", "include", "merged into the new file"),
    Key("supervisord.environment", "services.*.env"),
    Key("supervisord.directory", "services.*.directory", "if supervisord runs as a daemon"),
    Key("supervisord.user", "services.*.user", "unless it is root"),
    Key("supervisord.umask", "services.*.umask", "if supervisord runs as a daemon"),
    Key("supervisord.minfds", "services.*.limits", "`nofile`, if it is more than 1024"),
    *(Key(f"supervisord.{name}", "", _SUPERVISORD_ONLY) for name in (
        "logfile", "logfile_maxbytes", "logfile_backups", "loglevel", "pidfile", "silent", "minprocs",
        "nocleanup", "childlogdir", "identifier")),
    Key("supervisord.nodaemon", "", "`hw up` runs in the foreground, and `hw up -d` in the background"),
    Key("supervisord.strip_ansi", "", "`hw logs NAME` shows the output unmodified"),
    Key("eventlistener", "", f"{_FAILED}; {_ANY_FAILED}. `hw import` suggests a replacement for each listener"),
    *(Key(name, "", "`hw` locates the platform automatically, and other users cannot control it") for name in (
        "unix_http_server", "inet_http_server", "supervisorctl", "rpcinterface", "ctlplugin")),
)  # fmt: skip
_LISTENERS = {  # common listeners and their replacements
    r"crashmail|fatalmail|crashsms": f"{_FAILED} and the command `hw alert mail`; {_ANY_FAILED}",
    r"httpok": "add `health: {http: …}` to the service, which restarts it when the check fails",
    r"memmon": NO_MEMORY_LIMIT,
}
_LISTENED = {  # event types and the replacements for their listeners
    r"PROCESS_STATE": f"{_FAILED} or `NAME: succeeded`; {_ANY_FAILED}; the task receives the events in a file",
    r"TICK": "use a task with `trigger: {every: 1m}`",
    r"PROCESS_(?:LOG|COMMUNICATION)": "use a service that reads the output of `hw logs -f NAME`",
}
PROGRAMS = ("program", "fcgi-program")
TRUE, FALSE = ("yes", "true", "on", "1"), ("no", "false", "off", "0")
NO_FILE = ("", "auto", "none", "off", "/dev/null", "/dev/stdout", "/dev/stderr", "/dev/fd/1", "/dev/fd/2")
SIZES = {"kb": 1024, "mb": 1024**2, "gb": 1024**3}
_EXPRESSION = re.compile(r"%(?:%|\((\w+)\)([-#0 +]*\d*)([a-z]))|%")


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add every program in these files and their includes."""
    sections = _sections(files, draft)
    common = SourceMapping(draft, sections.get("supervisord", MappingNode(Location(files[0].path, 1))), "supervisord")
    shared = _Texts(draft, {}, {})
    shared.env = shared.variables(common.node("environment"))
    defaults = _defaults(common, shared)
    groups = dict(_groups(sections, draft))
    programs = {name: section for name, section in sections.items() if name.partition(":")[0] in PROGRAMS}
    known = {name.partition(":")[2].strip() for name in programs}
    numbered: dict[str, list[str]] = {}
    for name, section in sections.items():
        kind, _, program = name.partition(":")
        if name in programs:
            texts = _Texts(draft, _names(program.strip(), groups), dict(shared.env))
            item = _Program(SourceMapping(draft, section, "program"), texts, known)
            numbered[item.name] = item.add(defaults, groups)
        elif kind == "eventlistener":
            draft.left_out(
                section.location, kind, f"`{program}`: {_listener_advice(SourceMapping(draft, section, kind))}"
            )
        elif kind not in ("supervisord", "include", "group"):
            draft.left_out(section.location, kind)
    common.report_unread()
    if programs:
        draft.runs_twice(Location(files[0].path, 1), "supervisord", "run `supervisorctl shutdown`")
        draft.note_environment(Location(files[0].path, 1))
        note_restarts(draft, "4 failed starts")
    for settings in (*draft.classes.values(), *(unit.settings for unit in draft.units)):
        if dependencies := settings.get("depends_on"):
            settings["depends_on"] = dict.fromkeys((name for item in dependencies for name in numbered[item]), "ready")


def _listener_advice(listener: SourceMapping) -> str:
    """Suggest a replacement for an event listener, based on its program or else its events."""
    for value, table in ((listener.text("command"), _LISTENERS), (listener.text("events").upper(), _LISTENED)):
        for pattern, advice in table.items():
            if re.search(pattern, value):
                return advice
    return f"not imported because {_EVENTS}"


def _names(program: str, groups: Mapping[str, str]) -> dict[str, str]:
    return {"program_name": program, "group_name": groups.get(program, program)}


def _sections(files: Sequence[ForeignFile], draft: Draft) -> dict[str, MappingNode]:
    """All sections by name. Keys in later files override earlier ones."""
    sections: dict[str, MappingNode] = {}
    done: set[str] = set()
    pending = [(file, True) for file in files]
    while pending:
        file, may_include = pending.pop(0)
        if (real := os.path.realpath(file.path)) in done:
            continue
        done.add(real)
        for name, section in ini.read(file.text, file.path, draft.report).entries.items():
            assert isinstance(section, MappingNode)
            if name == "include" and may_include:
                pending[:0] = [(included, False) for included in _included_files(section, file, draft)]
            merged = sections.setdefault(name, MappingNode(section.location))
            for key, node in section.entries.items():
                merged.put(key, section.keys[key], node)
    return sections


def _included_files(section: MappingNode, file: ForeignFile, draft: Draft) -> Iterator[ForeignFile]:
    """Yield the files that match the patterns in `files`."""
    here = os.path.dirname(os.path.abspath(file.path))
    entry = SourceMapping(draft, section, "include")
    for pattern in entry.text("files").replace("%(here)s", here).split():
        matches = sorted(filter(os.path.isfile, glob(os.path.join(os.path.dirname(file.path), pattern))))
        for path in matches:
            try:
                yield read_file(path)
            except Error as error:
                draft.report.add(entry.location("files"), error.message)
        if not matches:
            draft.to_check(entry.location("files"), "include.files", f"no file matches {pattern}")


def _groups(sections: Mapping[str, MappingNode], draft: Draft) -> Iterator[tuple[str, str]]:
    """Yield (program, group) for each group member."""
    for name, section in sections.items():
        if name.startswith("group:"):
            entry = SourceMapping(draft, section, "group")
            yield from (
                (program.strip(), name.partition(":")[2])
                for program in entry.text("programs").split(",")
                if program.strip()
            )
            entry.report_unread()


def _defaults(common: SourceMapping, texts: _Texts) -> dict[str, Any]:
    """The settings that all programs inherit. supervisord applies its directory and umask only as a daemon."""
    defaults: dict[str, Any] = {}
    nodaemon = common.mapping.get("nodaemon")
    is_daemon = not (isinstance(nodaemon, ScalarNode) and nodaemon.text.lower() in TRUE)
    if texts.env:
        defaults["env"] = texts.env
    if (directory := texts.text(common.node("directory"))) and is_daemon:
        defaults["directory"] = directory
    if (user := common.text("user")) and user not in ("root", "0"):
        defaults["user"] = user
    if (umask := common.text("umask")) and is_daemon:
        defaults["umask"] = umask
    if int(_number(common, "minfds", 0)) > 1024:
        defaults["limits"] = {"nofile": int(_number(common, "minfds", 0))}
    return defaults


@dataclass(slots=True)
class _Texts:
    """Expands `%(name)s` in a section. `formats` maps generated variables to their `%(process_num)d` formats."""

    draft: Draft
    names: dict[str, str]
    env: dict[str, str]
    count: int = 1
    first: int = 0
    formats: dict[str, str] = field(default_factory=dict)

    def text(self, node: object) -> str:
        """Convert a value to Headworks syntax. Empty if it is missing."""
        return concatenate(self._parts(node)) if isinstance(node, ScalarNode) else ""

    def words(self, node: ScalarNode) -> list[str]:
        """Split a command by shell quoting rules, as supervisord does."""
        try:
            return shlex.split(self.text(node))
        except ValueError:
            hint = ini.comment_hint(node, self.draft.report) or "add the closing quote"
            self.draft.report.add(node.location, "unterminated quote", hint)
            return []

    def variables(self, node: object) -> dict[str, str]:
        """Parse `A="1",B=2` into a map."""
        if not isinstance(node, ScalarNode):
            return {}
        hidden = Placeholders()
        parts = (hidden.hide(part) if part.startswith("${") else part for part in self._parts(node))
        lexer = shlex.shlex("".join(parts))  # non-POSIX mode keeps backslashes
        lexer.wordchars += "/.+-():" + "".join(hidden.signs.values())
        try:
            tokens = list(lexer)
        except ValueError:
            tokens = [""]
        variables: dict[str, str] = {}
        for name, *rest in batched(tokens, 4):
            if len(rest) < 2 or rest[0] != "=" or (len(rest) == 3 and rest[2] != ","):
                hint = 'write KEY="value",OTHER="value", quoting values that are not alphanumeric'
                hint = ini.comment_hint(node, self.draft.report) or hint
                self.draft.report.add(node.location, "invalid variable list, which supervisord also rejects", hint)
                break
            value = rest[1][1:-1] if rest[1][0] in "'\"" else rest[1]
            variables[name] = hidden.restored(value)
        return variables

    def _parts(self, node: ScalarNode) -> Iterator[str]:
        """Yield literal fragments and references."""
        offset = 0
        for match in _EXPRESSION.finditer(node.text):
            yield escape(node.text[offset : match.start()])
            offset = match.end()
            yield self._value(match, node.location) if match[1] else "%"
        yield escape(node.text[offset:])

    def _value(self, expression: re.Match[str], location: Location) -> str:
        name, flags, kind = expression[1], expression[2], expression[3]
        if name == "here":
            return self.draft.directory_of(location.file)
        if name.startswith("ENV_"):
            if name[4:] not in (*self.env, "HOME", "PATH", "USER"):
                self.draft.to_check(location, expression[0], "read from the environment of `hw up`")
            return self.env.get(name[4:], f"${{env:{name[4:]}}}")
        if name == "process_num" and self.count > 1:
            form = f"%{flags}{'d' if kind in 'si' else kind}"
            variable = next((known for known, existing in self.formats.items() if existing == form), "")
            variable = variable or f"process_num{f'_{len(self.formats) + 1}' if self.formats else ''}"
            self.formats[variable] = form
            return f"${{{variable}}}"
        known = {
            **self.names,
            "process_num": self.first,
            "numprocs": self.count,
            "host_node_name": socket.gethostname(),
        }
        if name in known:
            try:
                return escape(f"%{flags}{kind}" % known[name])
            except TypeError, ValueError:
                pass
        self.draft.report.add(
            location, f"`{expression[0]}` is undefined here", "correct or remove it; supervisord also rejects it"
        )
        return ""


class _Program:
    """Converts one `[program:…]` section."""

    def __init__(self, section: SourceMapping, texts: _Texts, known: Collection[str]) -> None:
        self.section, self.texts, self.known = section, texts, known
        self.name = texts.names["program_name"]
        texts.count = max(1, section.count("numprocs"))
        texts.first = int(_number(section, "numprocs_start", 0))

    def add(self, defaults: Mapping[str, Any], groups: Mapping[str, str]) -> list[str]:
        """Add the program as a service, a service per number, or a one-shot task. Returns the unit names."""
        section, texts, location = self.section, self.texts, self.section.mapping.location
        _refuse_quotes(section)
        process_name = section.node("process_name")
        settings = self._settings(defaults)
        if self.name in groups:
            settings["labels"] = {"group": groups[self.name]}
        is_one_shot = _switch(section, "autorestart", "unexpected") in FALSE and _number(section, "startsecs", 1) == 0
        section.report_unread()
        if texts.formats:
            section.draft.classes[self.name] = settings
            numbers = range(texts.first, texts.first + texts.count)
            is_numbered = isinstance(process_name, ScalarNode) and "%(process_num)" in process_name.text
            names = [
                _Texts(section.draft, texts.names, {}, 1, number).text(process_name)
                if is_numbered
                else f"{self.name}_{number}"
                for number in numbers
            ]
            for name, number in zip(names, numbers, strict=True):
                variables = {variable: form % number for variable, form in texts.formats.items()}
                section.draft.service(name, {"class": self.name, "vars": variables}, location)
            return names
        if is_one_shot and texts.count == 1 and "listen" not in settings:
            for key in ("restart", "ready"):
                settings.pop(key, None)
            section.draft.task(self.name, {**settings, "trigger": settings.get("trigger", "on-start")}, location)
        else:
            instances = {"instances": texts.count} if texts.count > 1 else {}
            section.draft.service(self.name, {**settings, **instances}, location)
        return [self.name]

    def _settings(self, defaults: Mapping[str, Any]) -> dict[str, Any]:
        section, texts = self.section, self.texts
        env = texts.variables(section.node("environment"))
        texts.env |= env  # the command and directory may refer to these
        settings: dict[str, Any] = {"command": self._command(), **defaults}
        settings |= {key: text for key in ("directory", "user", "umask") if (text := texts.text(section.node(key)))}
        if env:
            settings["env"] = {**defaults.get("env", {}), **env}
        if _switch(section, "autostart", "true") in FALSE:
            settings["trigger"] = "manual"
        settings |= self._restart()
        settings |= self._stop()
        settings["depends_on"] = dict.fromkeys(self._dependencies(), "ready")
        if _switch(section, "redirect_stderr", "false") in TRUE:
            settings["stderr"] = "merge"
        if address := texts.text(section.node("socket")):
            settings["listen"] = {"socket": address}
        settings |= self._logs()
        return {key: value for key, value in settings.items() if value}

    def _dependencies(self) -> Iterator[str]:
        """Yield the programs that this one depends on."""
        for name in filter(None, map(str.strip, self.section.text("depends_on").split(","))):
            if name in self.known:
                yield name
            else:
                text = f"unknown program `{name}`"
                self.section.draft.left_out(self.section.location("depends_on"), "program.depends_on", text)

    def _command(self) -> list[str]:
        node = self.section.node("command")
        if not isinstance(node, ScalarNode) or not node.text.strip():
            self.section.draft.report.add(self.section.mapping.location, f"`{self.name}` has no `command`", "add one")
            return []
        words = self.texts.words(node)
        # supervisord passes the socket as stdin.
        return ["sh", "-c", 'exec "$@" <&3 3<&-', "sh", *words] if "socket" in self.section.mapping.entries else words

    def _restart(self) -> dict[str, Any]:
        section = self.section
        autorestart, alive_s = _switch(section, "autorestart", "unexpected"), _number(section, "startsecs", 1)
        expected = [int(text) for text in section.text("exitcodes").split(",") if text.strip().isdecimal()] or [0]
        restart: dict[str, Any] = {"policy": "always" if autorestart in TRUE else "never"}
        if autorestart == "unexpected":
            restart = unless_exit(expected)
        if autorestart not in TRUE and alive_s:
            text = "`restart:` also applies to an exit within `startsecs`, which supervisord always retries"
            section.draft.to_check(section.location("autorestart"), "program.autorestart", text)
        if "startretries" in section.mapping.entries and autorestart not in FALSE:
            restart |= restart_limit(int(_number(section, "startretries", 3)), alive_s)
        ready = {"spawned": True} if not alive_s else {"alive": duration_text(alive_s)} if alive_s != 1 else {}
        return {
            "restart": restart["policy"] if len(restart) == 1 else restart,
            "success_exit": [code for code in expected if code],
            "ready": ready,
        }

    def _stop(self) -> dict[str, Any]:
        section = self.section
        name = section.text("stopsignal").upper().removeprefix("SIG")
        if name.isdecimal() and int(name) in signals.NUMBERS.values():
            name = signals.name_of(int(name))
        stop: dict[str, Any] = {"signal": name} if name not in ("", "TERM") else {}
        if (grace_s := _number(section, "stopwaitsecs", 10)) != 10:
            stop["grace"] = duration_text(grace_s)
        section.node("killasgroup")
        if _switch(section, "stopasgroup", "false") not in TRUE:
            stop["to"] = "main"
        return {"stop": stop}

    def _logs(self) -> dict[str, Any]:
        """Set log retention to the total capacity of the program's log files."""
        kept = 0
        for stream in ("stdout", "stderr"):
            file = self.section.mapping.get(f"{stream}_logfile")
            size = _size(self.section, f"{stream}_logfile_maxbytes")
            backups = int(_number(self.section, f"{stream}_logfile_backups", 10))
            target = file.text.lower() if isinstance(file, ScalarNode) else None
            if target == "syslog":
                self.section.draft.left_out(self.section.location(f"{stream}_logfile"), f"program.{stream}_syslog")
            if target in (*NO_FILE, "syslog"):
                self.section.asked.add(f"{stream}_logfile")
            elif size and not (stream == "stderr" and _switch(self.section, "redirect_stderr", "false") in TRUE):
                kept += size * (1 + backups)
        return {"logs": {"keep": f"{max(1, kept >> 20)}MiB"}} if kept else {}


def _refuse_quotes(section: SourceMapping) -> None:
    """Report quotes outside `command` and `environment`, where supervisord treats them as part of the value."""
    for key, node in section.mapping.entries.items():
        text = node.text if isinstance(node, ScalarNode) and key not in ("command", "environment") else ""
        if len(text) > 1 and text[0] in "\"'" and text[0] == text[-1]:
            hint = f"write {key}={text[1:-1]}"
            section.draft.report.add(
                section.mapping.keys[key], "supervisord treats these quotes as part of the value", hint
            )


def _switch(section: SourceMapping, name: str, default: str) -> str:
    """Read a switch. A missing or invalid value yields `default`, and an invalid one is reported."""
    word = section.text(name).lower()
    known = dict.fromkeys(("true", "false", default))
    if word in (*TRUE, *FALSE) or section.draft.knows(section.location(name), f"{section.path}.{name}", word, known):
        return word or default
    return default


def _number(section: SourceMapping, name: str, default: float) -> float:
    """Read an integer, reporting any other value as an error."""
    text = section.text(name)
    if text and not text.isdecimal():
        hint = "put a space before the `;` of a comment" if ";" in text else "example: 10"
        section.draft.report.add(section.location(name), f"`{name}` must be an integer", hint)
    return int(text) if text.isdecimal() else default


def _size(section: SourceMapping, name: str) -> int:
    text = section.text(name).lower()
    number, unit = text[:-2], SIZES.get(text[-2:])
    if unit is None:
        number, unit = text, 1
    if text and not number.strip().isdecimal():
        section.draft.report.add(section.location(name), f"`{name}` must be a size", "example: 50MB")
    return int(number) * unit if number.strip().isdecimal() else 0


def _matches_format(file: ForeignFile) -> bool:
    return bool(re.search(r"^\[(?:supervisord|(?:fcgi-)?program:.+|eventlistener:.+)\]", file.text, re.MULTILINE))


FORMAT = Format(
    name="supervisord",
    files="`supervisord.conf` and the files that it includes",
    named=("supervisord.conf",),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
