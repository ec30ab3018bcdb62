"""Imports systemd services, with the timer, path and socket units that activate them.

A service becomes a task if it has `Type=oneshot` or is activated by a timer or path unit. Drop-ins and units of the
same name are read from the same directory. Dependencies on other imported services become `depends_on:`.

Read next: `systemd_service.py`, for the settings of one service; `calendar_events.py`, for the times of a timer;
`systemd_activation.py`, for paths and sockets; `systemd_chains.py`, for tasks that start together.
"""

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path, PurePath
from typing import Any

from headworks.config.importers import systemd_activation as activation
from headworks.config.importers.calendar_events import cron_trigger
from headworks.config.importers.draft import Draft, ForeignFile, Format, read_file
from headworks.config.importers.exec_lines import command
from headworks.config.importers.keys import NO_MEMORY_LIMIT, Key
from headworks.config.importers.restarts import note_restarts
from headworks.config.importers.systemd_chains import chain, pulled_in, starts_before
from headworks.config.importers.systemd_service import preparations, settings, span, wants
from headworks.config.importers.unit_files import (
    SUFFIXES,
    Directive,
    UnitFile,
    has_sections,
    is_false,
    is_true,
    names,
    read_settings,
    template_of,
)
from headworks.config.reading.diagnostics import Location

_SYSTEMD_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_SANDBOX = "the program is not sandboxed and has all the permissions of its user"
_RESOURCES = "this limit is not imported; see `limits:`, `nice:` and `cpu_affinity:`"
_SOCKET = "set this socket option in the program"
KEYS = (
    Key("Description", "services.*.description"),
    Key("ExecStart", "services.*.command", "run in a shell if there are several commands or variables"),
    Key("ExecStartPre", "services.*.command", "runs before the program, as does `ExecCondition`"),
    Key("ExecStop", "services.*.stop.command"),
    Key("ExecReload", "services.*.reload", "if it sends a signal"),
    Key("Type", "tasks.*", "`oneshot` becomes a task; `notify` becomes `ready: {notify: …}`"),
    Key("Restart", "services.*.restart", "with `RestartSec`, `StartLimitBurst` and the exit status lists"),
    Key("User", "services.*.user", "and `Group`"),
    Key("WorkingDirectory", "services.*.directory"),
    Key("Environment", "services.*.env"),
    Key("EnvironmentFile", "services.*.env_file", "a leading `-` becomes `required: false`"),
    Key("RuntimeDirectory", "tasks.*", "a task creates the directory first; also `StateDirectory` and similar keys"),
    Key("KillSignal", "services.*.stop.signal", "`KillMode=mixed` becomes `to: main`"),
    Key("TimeoutStopSec", "services.*.stop.grace"),
    Key("TimeoutStartSec", "services.*.ready.notify", "`timeout:` for tasks"),
    Key("WatchdogSec", "services.*.watchdog"),
    Key("MemoryMax", "services.*.limits.memory", "requires cgroup v2, like the next two"),
    Key("CPUQuota", "services.*.limits.cpus"),
    Key("TasksMax", "services.*.limits.pids"),
    Key("LimitNOFILE", "services.*.limits", "and the other `Limit…` keys"),
    Key(
        "Requires", "services.*.depends_on", "and `Wants`, `BindsTo`, `PartOf`, `After`, `Before`, among imported units"
    ),
    Key("OnCalendar", "tasks.*.trigger.cron"),
    Key("OnUnitActiveSec", "tasks.*.trigger.every", "`OnUnitInactiveSec` with `from: end`"),
    Key("OnBootSec", "tasks.*.trigger.on-start"),
    Key("Persistent", "tasks.*.trigger.missed"),
    Key("RandomizedDelaySec", "tasks.*.trigger.spread"),
    Key(
        "PathChanged",
        "tasks.*.trigger.file",
        "also `PathExists`, `DirectoryNotEmpty` and similar keys of a `.path` unit",
    ),
    Key("PathModified", "services.*.watch", "if its service only restarts or reloads another one"),
    Key("ListenStream", "services.*.listen", "in a `.socket` unit; `FileDescriptorName` sets the name"),
    Key("ListenDatagram", "", "`listen:` supports only stream sockets; have the program open this socket itself"),
    Key("Accept", "", "`yes` (one process per connection) is not supported; have a service accept the connections"),
    Key(
        "ExecStartPost",
        "",
        "for a service, add a task with `trigger: {after: {NAME: ready}}`; for a task, it is appended to the command",
    ),
    Key("ExecStopPost", "", "add a task with `trigger: {after: {NAME: completed}}`"),
    Key("Documentation", "", "add it as a comment"),
    Key("DynamicUser", "", "create a user and set `user:`"),
    Key("StandardOutput", "", "output is captured automatically; view it with `hw logs NAME`"),
    Key("StandardError", "", "output is captured automatically; view it with `hw logs NAME`"),
    Key("SyslogIdentifier", "", "output is captured automatically; view it with `hw logs NAME`"),
    Key("SendSIGKILL", "", "a program that outlasts `stop.grace` is always killed"),
    Key("BusName", "", "the service is ready after a second, not when it has this name; see `ready:`"),
    Key("ProtectSystem", "", _SANDBOX),
)
_GROUPS = (  # directives that share a remark
    (re.compile(r"Socket(User|Group|Mode)|DirectoryMode"), "determined by the platform's user and umask"),
    (
        re.compile(
            r"(Backlog|BindIPv6Only|BindToDevice|KeepAlive|NoDelay|Priority|DeferAccept|ReceiveBuffer|SendBuffer|IPT|"
            r"Mark|ReusePort|Transparent|FreeBind|Pass|Timestamping|MaxConnections|Symlinks).*"
        ),
        _SOCKET,
    ),
    (
        re.compile(
            r"(Protect|Private|Restrict|ReadOnly|ReadWrite|Inaccessible|Exec(Paths|SearchPath)|NoExec|Temporary|Bind|Root|"
            r"Mount|NoNewPriv|Capab|Ambient|SecureBits|SystemCall|LockPers|MemoryDeny|RemoveIPC|Namespace|AppArmor|"
            r"SELinux|Smack|ProcSubset|UMaskX|KeyringMode|Socket(Bind)|NetworkN|Personality).*"
        ),
        _SANDBOX,
    ),
    (re.compile(r"Memory.*"), NO_MEMORY_LIMIT),
    (re.compile(r"(CPU|IO|BlockIO|Tasks|Startup|Allowed|Device|IPA|Slice|Delegate|OOM|Managed).*"), _RESOURCES),
    (re.compile(r"(Load|Set|Import)Credential.*"), "use `${file:PATH}` or `${secret:NAME}` in `env:`"),
    (re.compile(r"(Condition|Assert).*"), "start conditions are not checked"),
    (
        re.compile(r"OnFailure.*|(StartLimit|Failure)Action"),
        "add a task with `trigger: {after: {NAME: failed}}` and a command such as `hw alert mail`",
    ),
)
# Directives that are dropped silently, such as boot ordering and timer accuracy.
_QUIET = re.compile(
    r"WantedBy|RequiredBy|Also|Alias|DefaultInstance|DefaultDependencies|GuessMainPID|NotifyAccess|"
    r"Description|AccuracySec|RemainAfterExit|RemainAfterElapse|FixedRandomDelay|Unit|SyslogLevel.*"
)
# System units, which start before a platform installed with `hw install-service`.
_NOT_WAITED_FOR = re.compile(
    r".*\.(target|slice|mount|automount|swap|device|scope)|(systemd-|NetworkManager|network|connman|dbus|ifup).*"
)
_ALLOWED_VALUES = {  # systemd ignores a line with any other value, or with a trailing comment
    "Type": ("simple", "exec", "forking", "oneshot", "dbus", "notify", "notify-reload", "idle"),
    "Restart": ("no", "always", "on-success", "on-failure", "on-abnormal", "on-abort", "on-watchdog"),
    "KillMode": ("control-group", "mixed", "process", "none"),
}
_DEFAULTS = {("SendSIGKILL", "yes"), ("SendSIGKILL", "true"), ("StartLimitAction", "none")}
_SWITCHES = ("Persistent", "RemainAfterExit", "Accept", "PermissionsStartOnly")
_FOLLOWED = {"BindsTo": "end", "Requires": "stop", "PartOf": "stop"}
_REQUIRED = ("Requires", "BindsTo", "Requisite")  # a timer-activated service fails without these
_NEEDS = (*_REQUIRED, "Wants", "PartOf", "After")


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add a service or task for each systemd service."""
    units = _units(files, draft)
    services = {unit.name: unit for unit in units if unit.name.endswith(".service")}
    starters = _starters(units, services, {file.path for file in files}, draft)
    starting = {name: [item for item in group if item.suffix != ".socket"] for name, group in starters.items()}
    watches = {
        name: activation.watched(unit, _paths(starting, name), services, draft) for name, unit in services.items()
    }
    tasks = {name for name, unit in services.items() if starting.get(name) or unit.text("Type") == "oneshot"}
    if system := next((unit for unit in services.values() if not unit.is_of_user), None):
        hint = "systemd ran these units as root or as their `User=`, so start the platform as root"
        draft.to_check(system.location, "User", hint)
    needs = {name: _needs(unit, services) for name, unit in services.items()}
    known = {unit.name for unit in units}
    timed = {name: group for name, group in starting.items() if group and name in services and not watches[name]}
    pulled = pulled_in(services, tasks, timed)
    for name, others in pulled.items():  # ordered by their triggers instead
        needs[name] = [item for item in needs[name] if item not in others]
        for other in others:
            needs[other] = [item for item in needs[other] if item != name]
    triggers = {name: [new for item in timed.get(name, ()) for new in _triggers(item, draft)] for name in services}
    for name in (name for name in tasks if not starting.get(name)):
        wanted_by = dict(names([*services[name].all("WantedBy"), *services[name].all("RequiredBy")]))
        if any(name in others for others in needs.values()) or wanted_by.keys() - pulled.get(name, ()):
            triggers[name].append("on-start")
    later = {*timed, *(name for name in pulled if "on-start" not in triggers[name])}
    chain(triggers, pulled, services, draft)
    for name, unit in services.items():
        to_disable = " ".join([name, *(item.name for item in starters.get(name, ()))])
        scope = "--user " if unit.is_of_user else ""
        draft.runs_twice(unit.location, name, f"systemctl {scope}disable --now {to_disable}")
        if watches[name]:  # becomes `watch:` on the service that it restarts
            continue
        extra = {
            "trigger": triggers[name][0] if len(triggers[name]) == 1 else triggers[name],
            "depends_on": _conditions(unit, needs[name], tasks, later, draft),
            "listen": activation.listen(_sockets(starters, name), draft, is_task=name in tasks),
        }
        for other in (item for item, target in watches.items() if target == name and name not in tasks):
            extra["watch"] = activation.watch(services[other], _paths(starting, other), draft)
        _add(unit, draft, name in tasks, extra)
        _report_missing(unit, known, draft)
        _report_unread(unit, draft)
    for starter in (item for group in starters.values() for item in group):
        _report_unread(starter, draft)
    note_restarts(draft, "5 starts in 10 seconds")


def _starters(
    units: Sequence[UnitFile], services: Mapping[str, UnitFile], given: Collection[str], draft: Draft
) -> dict[str, list[UnitFile]]:
    """The timers, paths and sockets of each service."""
    starters: dict[str, list[UnitFile]] = {}
    for unit in (unit for unit in units if unit.suffix != ".service"):
        target = unit.text("Service" if unit.suffix == ".socket" else "Unit", f"{unit.stem}.service")
        if target not in services and unit.path not in given:  # a sibling that activates another service
            continue
        if is_true(unit.text("Accept")):  # its service is a template, which is not imported
            reason = (
                "one process per connection is not supported; accept connections with a service such as `socat` "
                "or `ncat --exec`"
            )
            draft.left_out(unit.location, unit.name, reason)
            continue
        starters.setdefault(target, []).append(unit)
        if target not in services:
            kind = unit.suffix[1:]
            hint = f"import the {kind} together with its service"
            draft.report.add(unit.location, f"this {kind} starts {target}, which was not found", hint)
    return starters


def _paths(starters: Mapping[str, Sequence[UnitFile]], name: str) -> list[UnitFile]:
    return [starter for starter in starters.get(name, ()) if starter.suffix == ".path"]


def _sockets(starters: Mapping[str, Sequence[UnitFile]], name: str) -> list[UnitFile]:
    return [starter for starter in starters.get(name, ()) if starter.suffix == ".socket"]


# -- files


def _units(files: Sequence[ForeignFile], draft: Draft) -> list[UnitFile]:
    """Parse the units in these files, their drop-ins and their sibling units."""
    units: dict[str, UnitFile] = {}
    for file in _with_neighbours(files):
        if not has_sections(file.text):
            hint = "a unit file must have a `[Service]`, `[Timer]`, `[Path]` or `[Socket]` section"
            draft.report.add(Location(file.path, 1), "the file is not a systemd unit file", hint)
            continue
        directory = PurePath(file.path).parent.name
        name = (
            directory.removesuffix(".d")
            if directory.endswith(tuple(f"{suffix}.d" for suffix in SUFFIXES))
            else file.name
        )
        if name != file.name and "@." in name:  # a template drop-in applies to the preceding instance
            name = next((item for item in reversed(units) if template_of(item) == name), name)
        if name.partition("@")[2].startswith("."):
            template = UnitFile(name, file.path, read_settings(file.text, file.path, draft.report))
            instance = template.text("DefaultInstance")
            name = name.replace("@.", f"@{instance}.")
            if not instance:
                hint = f"specify an instance, such as {file.path.replace('@.', '@1.')}"
                draft.report.add(template.location, "the file is a template unit", hint)
        if PurePath(name).suffix not in SUFFIXES:
            kind = re.search(r"^\[(Timer|Path|Socket)\]", file.text, re.MULTILINE)
            hint = f"copy it to {name.partition('.')[0]}.{kind[1].lower() if kind else 'service'}, and import that"
            draft.report.add(Location(file.path, 1), "cannot determine the unit from the file name", hint)
            continue
        unit = units.setdefault(name, UnitFile(name, file.path))
        unit.settings += [
            item for item in read_settings(file.text, file.path, draft.report) if _is_accepted(item, draft)
        ]
    for unit in units.values():
        unit.is_of_user = _is_user_unit(unit)
    return list(units.values())


def _is_accepted(directive: Directive, draft: Draft) -> bool:
    """Whether systemd accepts the directive. Those that it ignores are reported."""
    if directive.name in _SWITCHES:
        return (
            is_true(directive.value)
            or is_false(directive.value)
            or draft.knows(directive.location, directive.name, directive.value, ("yes", "no"))
        )
    return directive.name not in _ALLOWED_VALUES or draft.knows(
        directive.location, directive.name, directive.value, _ALLOWED_VALUES[directive.name]
    )


def _is_user_unit(unit: UnitFile) -> bool:
    """Whether this is a user unit, judging by its directory, its `WantedBy` target or its use of `%h`."""
    values = [directive.value for directive in unit.settings]
    return (
        "/systemd/user/" in os.path.abspath(unit.path)
        or any(directive.name == "WantedBy" and directive.value == "default.target" for directive in unit.settings)
        or (any("%h" in value for value in values) and not any(directive.name == "User" for directive in unit.settings))
    )


def _with_neighbours(files: Sequence[ForeignFile]) -> Iterator[ForeignFile]:
    """Yield each file, followed by its drop-ins and by the other units of the same name."""
    seen = {os.path.abspath(file.path) for file in files}
    pending = list(files)
    while pending:
        file = pending.pop(0)
        yield file
        path = Path(file.path)
        if path.suffix not in SUFFIXES:
            continue
        template = template_of(file.path)
        drop_ins = [entry for base in (template, file.path) if base for entry in Path(f"{base}.d").glob("*.conf")]
        neighbours = [str(entry) for entry in sorted(drop_ins, key=lambda entry: entry.name)]
        for other in (path.with_suffix(suffix) for suffix in SUFFIXES if suffix != path.suffix):
            of_template = template_of(str(other))
            if other.exists() or (of_template and Path(of_template).exists()):
                neighbours.append(str(other))
        unseen = [entry for entry in neighbours if os.path.abspath(entry) not in seen]
        seen |= {os.path.abspath(entry) for entry in unseen}
        pending = [read_file(entry) for entry in unseen] + pending


# -- triggers


def _triggers(timer: UnitFile, draft: Draft) -> list[Any]:
    """Convert a timer or a path unit to triggers."""
    if timer.suffix == ".path":
        return activation.file_triggers(timer, draft)
    missed = "latest" if wants(timer, "Persistent") else "skip"
    spread = timer.last("RandomizedDelaySec")
    options = {"missed": missed, **({"spread": span(spread, draft)} if spread and spread.value != "0" else {})}
    triggers: list[Any] = []
    invalid = False
    for item in timer.all("OnCalendar"):
        try:
            triggers.append(cron_trigger(item.value) | options)
        except ValueError as error:
            hint, invalid = "check the expression with `systemd-analyze calendar '…'`", True
            draft.report.add(item.location, str(error), hint, width=len(item.name))
    for name in ("OnBootSec", "OnStartupSec", "OnActiveSec"):
        for item in timer.all(name):
            draft.to_check(item.location, name, "the unit starts with the platform, without a delay")
            triggers.append("on-start")
    for item in timer.all("OnUnitActiveSec"):
        draft.to_check(item.location, item.name, "the interval is aligned to the clock, so `1h` means on the hour")
        triggers.append({"every": span(item, draft)} | options)
    for item in timer.all("OnUnitInactiveSec"):
        triggers.append({"every": span(item, draft), "from": "end"})
    if not triggers and not invalid:
        draft.report.add(timer.location, f"{timer.name} has no schedule", "add one, such as `OnCalendar=daily`")
    return [item for index, item in enumerate(triggers) if item not in triggers[:index]]


# -- dependencies


def _needs(unit: UnitFile, services: Mapping[str, UnitFile]) -> list[str]:
    """The imported services that are ordered before the unit, or that it references and does not precede."""
    named = {name for key in _NEEDS for name, _ in names(unit.all(key))}
    others = {name: other for name, other in services.items() if name != unit.name}
    return [
        name
        for name, other in others.items()
        if starts_before(other, unit) or (name in named and not starts_before(unit, other))
    ]


def _report_missing(unit: UnitFile, known: Collection[str], draft: Draft) -> None:
    """Report dependencies on units that are not imported."""
    for name, location in (reference for key in _NEEDS for reference in names(unit.all(key))):
        if name not in known and not _NOT_WAITED_FOR.fullmatch(name):
            advice = (
                "declare its sockets in `listen:`" if name.endswith(".socket") else "the dependency on it is dropped"
            )
            draft.left_out(location, name, f"not imported; {advice}")


def _conditions(
    unit: UnitFile, needs: Sequence[str], tasks: set[str], later: Collection[str], draft: Draft
) -> dict[str, Any]:
    """The unit's `depends_on:`. `later` lists the tasks that are started by triggers."""
    conditions: dict[str, Any] = {}
    required = {name for key in _REQUIRED for name, _ in names(unit.all(key))}
    if unit.name in later:  # its other dependencies only order the boot
        needs = [name for name in needs if name in required]
    for name in (name for name in needs if name not in later):  # a triggered task may run much later
        follows = [follow for key, follow in _FOLLOWED.items() if name in dict(names(unit.all(key)))]
        if name not in required and name not in tasks:
            text = "the unit waits until its dependencies are ready, whereas systemd also starts it if they fail"
            draft.to_check(unit.location, "Wants and After", text)
        if name in tasks:
            conditions[name.removesuffix(".service")] = "succeeded" if name in required else "completed"
        elif follows and unit.name not in tasks:
            conditions[name.removesuffix(".service")] = {"condition": "ready", "follow": follows[0]}
        else:
            conditions[name.removesuffix(".service")] = "ready"
    return conditions


# -- output


def _add(unit: UnitFile, draft: Draft, is_task: bool, extra: dict[str, Any]) -> None:
    """Add the unit to the draft. `extra` holds its triggers, dependencies, sockets and watches."""
    converted = settings(unit, draft, is_task=is_task)
    class_name = "systemd-user" if unit.is_of_user else "systemd"
    home = os.path.expanduser("~") if unit.is_of_user else "/"
    draft.classes.setdefault(class_name, {"directory": home, "env": {"PATH": _SYSTEMD_PATH}, "stop": {"grace": "90s"}})
    if steps := preparations(unit, draft):
        name = f"{unit.stem}-prepare"
        draft.task(
            name, {"class": class_name, "command": command(steps), "trigger": "on-start"}, unit.location, made=True
        )
        extra["depends_on"] = {name: "succeeded", **extra["depends_on"]}
    converted |= {key: value for key, value in extra.items() if value}
    add = draft.task if is_task else draft.service
    add(unit.stem, {"class": class_name, **converted}, unit.location)


def _report_unread(unit: UnitFile, draft: Draft) -> None:
    """Report the directives that were not read."""
    for directive in unit.unread():
        if (
            _QUIET.fullmatch(directive.name)
            or directive.value in ("journal", "inherit", "null")
            or directive.name.startswith("X-")
            or (directive.name, directive.value) in _DEFAULTS
        ):
            continue
        text = next((text for pattern, text in _GROUPS if pattern.fullmatch(directive.name)), "")
        if text == _SANDBOX and is_false(directive.value):
            continue
        documented = text or draft.documented(directive.name)
        draft.left_out(directive.location, directive.name, text if documented else "no equivalent")


def _matches_format(file: ForeignFile) -> bool:
    return bool(re.search(r"^\[(Service|Timer|Path|Socket)\]\s*$", file.text, re.MULTILINE))


FORMAT = Format(
    name="systemd",
    files="`NAME.service`, and the `.timer`, `.path` and `.socket` that start it",
    named=tuple(f"*{suffix}" for suffix in SUFFIXES),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
