"""Imports a user crontab (`crontab -l`) or a system crontab, which has an extra user column.

Each job becomes a task with the same schedule, in the machine's time zone. Cron's execution context (home directory,
PATH and the file's variables) becomes a class. Like cron, the tasks skip missed runs.

Read next: `program_names.py`, which names the tasks.
"""

import os
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePath
from shutil import which
from typing import Any

from headworks.config.building.build import DESCRIPTION_MAX
from headworks.config.importers.draft import Draft, ForeignFile, Format, home_of
from headworks.config.importers.keys import Key
from headworks.config.importers.program_names import program_names
from headworks.config.importers.shell_lines import command_of
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.variables import escape
from headworks.native.accounts import effective_uid
from headworks.schedules import cron_expression

KEYS = (
    Key("minute hour day month weekday", "tasks.*.trigger.cron", "including macros such as `@daily`"),
    Key("@reboot", "tasks.*.trigger.on-start"),
    Key("user", "tasks.*.user", "in `/etc/crontab` and `/etc/cron.d`"),
    Key("command", "tasks.*.command", "run in a shell if necessary; text after `%` becomes stdin"),
    Key("# comment", "tasks.*.description", "the comment directly above a job"),
    Key("SHELL", "tasks.*.command"),
    Key("HOME", "tasks.*.directory"),
    Key("NAME=value", "classes.*.env", "applies to the jobs that follow"),
    Key("CRON_TZ", "tasks.*.trigger.zone"),
    Key("RANDOM_DELAY", "tasks.*.trigger.spread"),
    Key("MAILTO", "", "output is not mailed; add a task that runs `hw alert mail` to report failures"),
    Key("MAILFROM", "", "no mail is sent"),
    Key("CONTENT_TYPE", "", "no mail is sent"),
    Key("CONTENT_TRANSFER_ENCODING", "", "no mail is sent"),
)
SYSTEM_PATH = "/usr/bin:/bin"  # cron's default PATH
_MAIL = {"MAILTO", "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING"}
_CRON_VARIABLES = {*_MAIL, "CRON_TZ", "RANDOM_DELAY", "LOGNAME"}  # not passed to jobs
_SHELLS = ("sh", "bash", "dash", "zsh", "ksh", "ash", "mksh")  # any other SHELL runs every command, however simple
_FIELD = r"(?:[\d*~]|(?i:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec|mon|tue|wed|thu|fri|sat|sun))[\w*,/~-]*"
_JOB = re.compile(rf"-?(?P<times>@\w+|{_FIELD}(?:\s+{_FIELD}){{4}})\s+(?P<rest>\S.*)")
# Comments that are not descriptions: disabled jobs, column headings and cron's boilerplate.
_NO_DESCRIPTION = re.compile(
    rf"{_JOB.pattern}|m(in|inute)?\s+h(our)?\s|[^\w\s(]|(Edit|DO NOT EDIT) this file|For more info"
)
_VARIABLE = re.compile(r"""(?P<name>"[^"]+"|'[^']+'|[A-Za-z_][^\s=]*)\s*=\s*(?P<value>.*)""")
# Another user's crontab, as a spool path or a `crontab -l` command.
_USER_CRONTAB = re.compile(r"(?:/var/spool/cron/(?:crontabs/|tabs/)?|crontab -l -u )([^/ ]+)")
_SYSTEM_JOB = re.compile(r"run-parts.*/etc/cron\.|/etc/cron\.(?:hourly|daily|weekly|monthly)")
# Common accounts, which may not exist on this machine.
_ACCOUNTS = (
    "root",
    "www-data",
    "nobody",
    "ubuntu",
    "debian",
    "ec2-user",
    "pi",
    "vagrant",
    "postgres",
    "nginx",
    "apache",
)


@dataclass(slots=True)
class _Job:
    """A job line and the variables defined above it."""

    location: Location
    times: str
    rest: str
    variables: dict[str, str]
    comment: str = ""  # directly above the job
    user: str = ""
    context: dict[str, Any] = field(default_factory=dict)  # directory, environment and user


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add a task for each job."""
    jobs = [job for file in files for job in _jobs_of_users(file, draft)]
    for job in jobs:
        job.context = _context(job)
    _add(jobs, draft)
    for file in files:
        if lines := [job.location.line for job in jobs if job.location.file == file.path]:
            owner = f" -u {match[1]}" if (match := _USER_CRONTAB.fullmatch(file.path)) else ""
            where = f"from {file.path}" if _is_system_crontab(file) else f"with `crontab -e{owner}`"
            rows = f"line{'s' if len(lines) > 1 else ''} {', '.join(map(str, lines))}"
            draft.runs_twice(Location(file.path, lines[0]), file.name, f"remove {rows} {where}")
    if timed := [job.location for job in jobs if not job.times.startswith("@reboot")]:
        hint = "unlike cron, Headworks skips a run while the previous one is still active; see `overlap:`"
        draft.to_check(timed[0], "all jobs", hint)


def _jobs_of_users(file: ForeignFile, draft: Draft) -> list[_Job]:
    """The jobs in a file, with their users if it specifies any."""
    jobs = list(_jobs(file, draft))
    if match := _USER_CRONTAB.fullmatch(file.path):
        return [replace(job, user=match[1]) for job in jobs]
    if not _has_users(file, jobs):
        return jobs
    for job in jobs:
        job.user, *rest = job.rest.split(maxsplit=1)
        job.rest = "".join(rest)
        if not job.rest:
            hint = "in a system crontab, write the user followed by the command"
            draft.report.add(job.location, f"missing command after the user `{job.user}`", hint)
    if file.installed:
        jobs = [job if effective_uid() == 0 else replace(job, user="") for job in jobs if _should_import(job, draft)]
    if any(job.user for job in jobs):
        prefix = "" if _is_system_crontab(file) else f"`{jobs[0].user}` is interpreted as the user, as in /etc/cron.d; "
        draft.to_check(jobs[0].location, "user", f"{prefix}start the platform as root, or remove `user:`")
    return jobs


def _should_import(job: _Job, draft: Draft) -> bool:
    """Whether to import an installed job: never system maintenance, and the jobs of other users only as root."""
    if _SYSTEM_JOB.search(job.rest):
        draft.left_out(job.location, "run-parts", "the operating system's jobs remain in cron")
    elif effective_uid() and home_of(job.user) != os.path.expanduser("~"):
        draft.left_out(job.location, job.user, "jobs of other users are skipped; import as root to include them")
    else:
        return True
    return False


def _jobs(file: ForeignFile, draft: Draft) -> Iterator[_Job]:
    variables: dict[str, str] = {}
    comment: list[str] = []  # comment lines since the last job or blank line
    for number, line in enumerate(file.text.splitlines(), 1):
        text, location = line.strip(), Location(file.path, number, len(line) - len(line.lstrip()) + 1)
        if not text:
            comment = []
        elif text.startswith("#"):
            comment.append(text.lstrip("# ").strip())
        elif match := _JOB.fullmatch(text):
            description = "" if any(map(_NO_DESCRIPTION.match, comment)) else " ".join(comment)
            yield _Job(location, match["times"], match["rest"], dict(variables), description)
            comment = []
        elif match := _VARIABLE.fullmatch(text):
            name, value = _unquoted(match["name"]), _unquoted(match["value"])
            variables[name] = value
            if name == "MAILTO" and value:
                text = f"output is not mailed to `{value}`; add a task that runs `hw alert mail` to report failures"
                draft.left_out(location, name, text)
            elif name in _MAIL and value:
                draft.left_out(location, name)
        else:
            hint = "write five time fields and a command, such as: 30 2 * * 1-5 /srv/backup.sh"
            draft.report.add(location, "expected a job or a variable assignment", hint, width=len(text))


def _unquoted(text: str) -> str:
    return text[1:-1] if len(text) > 1 and text[0] in "\"'" and text[0] == text[-1] else text


# -- job owners


def _is_system_crontab(file: ForeignFile) -> bool:
    path = PurePath(file.path)
    return path.parent.name == "cron.d" or (path.name == "crontab" and path.parent.name == "etc")


def _has_users(file: ForeignFile, jobs: Sequence[_Job]) -> bool:
    """Whether the file has a user column, judging by its path or its commands."""
    return (
        _is_system_crontab(file)
        or any(job.rest.startswith(("root ", "root\t")) for job in jobs)
        or (bool(jobs) and all(_begins_with_user(job.rest) for job in jobs))
    )


def _begins_with_user(text: str) -> bool:
    """Whether the text is an account name that is not also a program, followed by a command."""
    name, program, *_ = [*text.split(maxsplit=2), ""]
    if which(name) or not (name in _ACCOUNTS or home_of(name)):
        return False
    return program.startswith(("/", "[", "(", "{")) or program == "cd" or bool(which(program))


# -- conversion to tasks


def _context(job: _Job) -> dict[str, Any]:
    """The job's directory, environment and user."""
    env = {
        name: escape(value)
        for name, value in job.variables.items()
        if name not in _CRON_VARIABLES or f"${name}" in job.rest.replace("{", "")
    }
    home = env.get("HOME") or (home_of(job.user) or f"/home/{job.user}" if job.user else "${env:HOME}")
    return {"directory": home, "env": {"PATH": SYSTEM_PATH, **env}, **({"user": job.user} if job.user else {})}


def _add(jobs: Sequence[_Job], draft: Draft) -> None:
    """Add the tasks. A context shared by several of them becomes a class."""
    counts = Counter(repr(job.context) for job in jobs)
    classes: dict[str, str] = {}
    for job, name in zip(jobs, program_names([_with_variables(job) for job in jobs]), strict=True):
        key = repr(job.context)
        if counts[key] > 1 and key not in classes:
            alike = sum(draft.classes[name].get("user", "") == job.user for name in classes.values())
            classes[key] = "-".join(filter(None, ("cron", job.user, str(alike + 1) if alike else "")))
            draft.classes[classes[key]] = job.context
        if _is_truncated_in_quotes(job.rest):
            hint = (
                "cron truncates the command at this character, so the job has always failed; Headworks runs the "
                "whole command"
            )
            draft.to_check(job.location, "%", hint)
            job.rest = re.sub(r"(?<!\\)%", r"\\%", job.rest)
        settings: dict[str, Any] = {"command": _command(job)}
        if trigger := _trigger(job, draft):
            settings["trigger"] = trigger
        if 0 < len(job.comment) <= DESCRIPTION_MAX:
            settings["description"] = escape(job.comment)
        settings = {"class": classes[key], **settings} if key in classes else settings | job.context
        draft.task(name, settings, job.location, made=True)


def _with_variables(job: _Job) -> str:
    """The command without its stdin, with crontab variables expanded."""
    line = re.split(r"(?<!\\)%", job.rest)[0]
    return re.sub(r"\$\{?(\w+)\}?", lambda match: job.variables.get(match[1], match[0]), line)


def _is_truncated_in_quotes(line: str) -> bool:
    """Whether a `%` that should be `\\%` leaves a quote open, as in `date "+%F"`."""
    return _is_closed(line) and not _is_closed(re.split(r"(?<!\\)%", line)[0])


def _is_closed(line: str) -> bool:
    try:
        shlex.split(line)
    except ValueError:
        return False
    return True


def _command(job: _Job) -> list[str]:
    """Build the command, using a shell only if necessary. Text after `%` is stdin, and `\\%` is a literal `%`."""
    line, *rows = (part.replace("\\%", "%") for part in re.split(r"(?<!\\)%", job.rest))
    line = line.strip()
    if any(rows):
        rows = rows if rows[-1] else rows[:-1]
        if re.search(r"[;&|#]", line):
            line = f"{{ {line}\n}}" if re.search(r"#|&$", line) else f"{{ {line}; }}"
        line = f"printf '%s\\n' {shlex.join(rows)} | {line}"
    shell = escape(job.variables.get("SHELL") or "sh")
    return command_of(line, shell) if PurePath(shell).name in _SHELLS else [shell, "-c", escape(line)]


def _trigger(job: _Job, draft: Draft) -> Any:
    if job.times.lower() == "@reboot":
        hint = "runs whenever the platform starts; if it is long-running, move it to `services:` and remove `trigger:`"
        draft.to_check(job.location, "@reboot", hint)
        return "on-start"
    trigger = {"cron": re.sub(r"\s+", " ", job.times), "missed": "skip"}
    try:
        cron_expression.parse(trigger["cron"])
    except cron_expression.NoSuchDate:
        hint = "the schedule never matches a date, so the task has no trigger; start it with `hw run`"
        draft.to_check(job.location, trigger["cron"], hint)
        return None
    except ValueError as error:
        draft.report.add(job.location, str(error), width=len(job.times))
    if zone := job.variables.get("CRON_TZ"):
        trigger["zone"] = zone
        draft.to_check(job.location, "CRON_TZ", "schedules use this time zone, as in cronie; Debian's cron ignores it")
    delay = job.variables.get("RANDOM_DELAY", "0")
    if delay.isdecimal() and int(delay):
        trigger["spread"] = f"{delay}m"
    return trigger


def _matches_format(file: ForeignFile) -> bool:
    """Whether every line is valid crontab syntax and at least one is a job."""
    lines = [line.strip() for line in file.text.splitlines()]
    lines = [line for line in lines if line and not line.startswith("#")]
    jobs = [match["rest"] for line in lines if (match := _JOB.fullmatch(line))]
    assignments = sum(1 for line in lines if not _JOB.fullmatch(line) and _VARIABLE.fullmatch(line))
    return bool(jobs) and len(jobs) + assignments == len(lines) and not any(rest[0].isdigit() for rest in jobs)


FORMAT = Format(
    name="crontab",
    files="the output of `crontab -l`, `/etc/crontab`, or a file in `/etc/cron.d`",
    named=("crontab", "crontab -l*", "crontab.*", "*.cron", "*.crontab"),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
