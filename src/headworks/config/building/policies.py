"""Builds a unit's readiness check, health check, restart policy and upgrade settings.

Each function reports the errors that are local to the unit, such as two kinds of readiness check, a backoff above its
maximum or an unknown time zone, and fills in the defaults for the unit's kind.

Read next: `triggers.py`; `cross_checks.py`, for errors that involve several units.
"""

import re
from functools import partial
from typing import Any
from zoneinfo import ZoneInfo
lazy from zoneinfo import available_timezones

from headworks.config.building.addresses import address_problem
from headworks.config.building.containers import forwarded_target
from headworks.config.building.credentials import admitted
from headworks.config.building.declared import Declared
from headworks.config.building.proxy import DEFAULT_CHECK, private_target
from headworks.config.reading.layers import MAIN
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.stages import Stage
from headworks.config.schema.units import Task
from headworks.config.schema.upgrade import SmokeTest
from headworks.foundation.durations import duration_text
from headworks.foundation.http_client import header_problem
from headworks.foundation.plaintext import admit_plaintext, has_credentials
from headworks.model.limits import EVERY_S_MIN
from headworks.model.specs import Probe, Ready, Restart, Upgrade
from headworks.model.supervision.proxy import PORT_VARIABLE

READY_KINDS = ("spawned", "alive", "notify", "fd", "log", "http", "tcp", "exec")
PROBE_KINDS = ("http", "tcp", "exec")
HTTP_KEYS = ("status", "headers")
QUERY_KINDS = ("sql", "jmx")
SMOKE_KINDS = (*PROBE_KINDS, "log", *QUERY_KINDS)
QUERY_TIMEOUT_S = 15.0  # a JVM takes a while to start
TASK_WAITS = Restart(backoff_s=60.0, backoff_max_s=600.0)  # `retries: 3` outlasts an outage of several minutes


def zone_exists(name: str) -> bool:
    """Whether the time zone database has this name."""
    try:
        ZoneInfo(name)
    except OSError, ValueError, KeyError:  # a directory, a path outside the database, or an unknown name
        return False
    return True


def time_zone(declared: Declared, name: str | None, *path: str | int) -> str:
    """Validate the zone at `path`. If it is missing or invalid, return the file's default zone."""
    if name is None:
        return declared.zone
    if not zone_exists(name):
        declared.refuse(path, f"unknown time zone `{name}`", zone_hint(name))
        return declared.zone
    return name


SUMMER_TIMES = {
    "CEST": "Europe/Berlin", "MESZ": "Europe/Berlin", "EEST": "Europe/Athens", "WEST": "Europe/Lisbon",
    "BST": "Europe/London", "EDT": "America/New_York", "CDT": "America/Chicago", "MDT": "America/Denver",
    "PDT": "America/Los_Angeles", "AEDT": "Australia/Sydney", "NZDT": "Pacific/Auckland",
}  # fmt: skip


def zone_hint(name: str) -> str:
    """Suggest the closest names in the time zone database."""
    if name.upper() in SUMMER_TIMES:
        return (
            f"this abbreviation covers only daylight saving time; use `{SUMMER_TIMES[name.upper()]}`, which "
            "applies all year"
        )
    known = available_timezones()
    short = {zone.rpartition("/")[2]: zone for zone in known}
    if name.replace(" ", "_").title() in short:
        return f"did you mean `{short[name.replace(' ', '_').title()]}`?"
    return did_you_mean(name, known) or "use an IANA name, such as Europe/London or UTC"


def named_kinds(settings: Any, kinds: tuple[str, ...]) -> list[str]:
    """The kinds that are set in a section. `0s` and descriptor 0 count as set; `false` does not."""
    return [kind for kind in kinds if getattr(settings, kind) is not None and getattr(settings, kind) is not False]


def one_kind(declared: Declared, settings: Any, kinds: tuple[str, ...], path: tuple[str | int, ...]) -> str | None:
    """The single kind that is set in a section. Otherwise report an error and return None."""
    named = named_kinds(settings, kinds)
    if not named and str(path[0]) in declared.wrong:
        return None  # the invalid value was already reported
    words = [kind.replace("_", "-") for kind in (named or kinds)]
    if not named:
        declared.refuse(path, "no check or trigger type is specified", f"set one of: {', '.join(words)}")
    elif len(named) > 1:
        more = ", or write a list of triggers" if "manual" in kinds else ""
        declared.refuse(
            (*path, words[1]),
            f"`{words[0]}` and `{words[1]}` are mutually exclusive",
            f"keep one of them{more}",
            key=True,
        )
    return named[0] if len(named) == 1 else None


def build_ready(declared: Declared) -> Ready:
    """Build the readiness check. The default is `alive: 1s`, or `notify` for stages, which can fail later than that."""
    settings = declared.settings.ready
    named = named_kinds(settings, READY_KINDS)
    default_kind = "notify" if isinstance(declared.settings, Stage) else "alive"
    kind: Any = one_kind(declared, settings, READY_KINDS, ("ready",)) if named else default_kind
    if kind is None:
        return Ready()
    within_s = (
        settings.within if settings.within is not None else settings.notify if settings.notify is not None else 60.0
    )
    alive_s = settings.alive if settings.alive is not None else 1.0
    if kind == "alive" and settings.within is not None and alive_s > settings.within:
        declared.refuse(
            ("ready", "within"),
            "the unit can never become ready because `within` is shorter than `alive`",
            "remove `within`",
            key=True,
        )
    if settings.notify is not None and settings.within is not None:
        declared.refuse(
            ("ready", "within"), "`notify` already sets the startup timeout", "write `ready: {notify: 10s}`", key=True
        )
    if kind not in PROBE_KINDS:
        _reject_unused_keys(declared, settings, ("ready",), ("every", "timeout", *HTTP_KEYS))
        if declared.proxy is not None and not named:
            return Ready(kind="http", probe=DEFAULT_CHECK, within_s=within_s)
        pattern = _pattern(declared, settings.log, ("ready", "log")) if settings.log is not None else None
        return Ready(kind=kind, alive_s=alive_s, fd=settings.fd, pattern=pattern, within_s=within_s)
    every_s = settings.every if settings.every is not None else 0.5 if kind == "exec" else 0.1
    probe = _probe(declared, settings, ("ready",), kind, every_s)
    return Ready(kind=kind, probe=probe, within_s=within_s)


def _pattern(declared: Declared, text: str, path: tuple[str | int, ...]) -> str:
    """Validate a regular expression for output lines, which are matched as bytes."""
    pattern = declared.text(text, *path)
    if not pattern:
        hint = "match part of the expected log line" + (
            "" if path == ("incident_log",) else ", or use `ready: spawned`"
        )
        declared.refuse(path, "an empty pattern matches every line", hint)
    try:
        re.compile(pattern.encode())
    except (re.error, OverflowError, RecursionError) as error:
        hint = "escape special characters with `\\`"
        declared.refuse(path, f"invalid regular expression: {getattr(error, 'msg', error)}", hint)
    return pattern


def build_incident_log(declared: Declared) -> str:
    """The pattern of `incident_log`; empty if there is none."""
    text = declared.settings.incident_log
    return "" if text is None else _pattern(declared, text, ("incident_log",))


def build_health(declared: Declared) -> Probe | None:
    """Build the health check, if the unit has one."""
    settings = declared.settings.health
    if settings is None:
        return None
    kind = one_kind(declared, settings, PROBE_KINDS, ("health",))
    return None if kind is None else _probe(declared, settings, ("health",), kind, settings.every)


def _probe(declared: Declared, settings: Any, path: tuple[str | int, ...], kind: Any, every_s: float) -> Probe:
    """Build a probe from a `ready`, `health` or `smoke` section."""
    written = getattr(settings, kind)
    target: str | tuple[str, ...]
    if kind == "exec":
        target = declared.words(written, *path, kind)
    else:
        target = private_target(declared, kind, declared.text(written, *path, kind))
        target = forwarded_target(declared, (*path, kind), target) if kind == "http" else target
        sample = target.replace(PORT_VARIABLE, "1") if declared.proxy else target
        if "${" not in target and (hint := address_problem(kind, sample)):
            declared.refuse((*path, kind), f"invalid `{kind}` address `{target}`", hint)
    if kind != "http":
        _reject_unused_keys(declared, settings, path, HTTP_KEYS)
    if every_s < EVERY_S_MIN:
        allowed = f"allowed: at least {duration_text(EVERY_S_MIN)}"
        declared.refuse((*path, "every"), "the check interval is too short", allowed, key=True)
    if settings.timeout <= 0:
        declared.refuse((*path, "timeout"), "the timeout must be greater than 0", key=True)
    headers = _headers(declared, settings.headers, (*path, "headers"))
    if kind == "http" and isinstance(target, str) and target.startswith("http://"):
        has_login = any(name.lower() == "authorization" or has_credentials(value) for name, value in headers.items())
        target = admitted(
            declared, (*path, kind), target, partial(admit_plaintext, remedy="use https://", has_login=has_login)
        )
    return Probe(
        kind=kind,
        target=target,
        every_s=every_s,
        timeout_s=settings.timeout,
        failures=getattr(settings, "failures", 3),
        status=settings.status,
        headers=headers,
    )


def _headers(declared: Declared, written: dict[str, str], path: tuple[str | int, ...]) -> dict[str, str]:
    headers = {name: declared.text(value, *path, name, secrets=True) for name, value in written.items()}
    for name, value in headers.items():
        if problem := header_problem(name, value):
            declared.refuse((*path, name), problem, "example: `headers: {Host: shop.example.com}`", key=True)
    return headers


def _reject_unused_keys(
    declared: Declared, settings: Any, path: tuple[str | int, ...], keys: tuple[str, ...], applies_to: str = ""
) -> None:
    """Reject keys that would have no effect, since their author expects one."""
    for key in keys:
        if key in settings.model_fields_set:
            kinds = applies_to or ("`http`" if key in HTTP_KEYS else "`http`, `tcp` and `exec`")
            declared.refuse((*path, key), f"`{key}` has no effect here", f"it applies only to {kinds}", key=True)


def build_restart(declared: Declared) -> Restart:
    """Build the restart policy. Tasks use `retries` instead, and take only the backoff from it."""
    settings = declared.settings.restart
    policy = settings.policy or ("always" if declared.kind == "service" else "never")
    backoff_s, backoff_max_s = _backoff_range(declared)
    if both := sorted(set(settings.prevent) & set(settings.force)):
        declared.refuse(
            ("restart", "force"),
            f"exit status {both[0]} is listed in both `prevent` and `force`",
            "remove it from one of the lists",
            key=True,
        )
    if isinstance(declared.settings, Task) and policy != "never" and not declared.settings.retries:
        declared.warn(
            ("restart",),
            "this restart policy is valid only for services",
            "use `retries: 3` to retry a failed run",
        )
    return settings.to_spec(
        Restart,
        policy=policy,
        backoff_s=backoff_s,
        backoff_max_s=backoff_max_s,
        burst=settings.intensity[0],
        interval_s=settings.intensity[1],
        prevent=exit_codes(declared, settings.prevent, "restart", "prevent"),
        force=exit_codes(declared, settings.force, "restart", "force"),
    )


def _backoff_range(declared: Declared) -> tuple[float, float]:
    """The initial and maximum backoff in seconds. If only one is set, the default of the other adapts to it."""
    first_s, longest_s = declared.settings.restart.backoff, declared.settings.restart.backoff_max
    defaults = Restart() if declared.kind == "service" else TASK_WAITS
    if first_s is None:
        longest_s = defaults.backoff_max_s if longest_s is None else longest_s
        return min(defaults.backoff_s, longest_s), longest_s
    if longest_s is None:
        return first_s, max(first_s, defaults.backoff_max_s)
    if first_s > longest_s:
        message = "`backoff` is longer than `backoff_max`"
        declared.refuse(("restart", "backoff"), message, "lower `backoff` or raise `backoff_max`")
    return first_s, max(first_s, longest_s)


def exit_codes(declared: Declared, codes: list[int], *path: str) -> tuple[int, ...]:
    """Validate a list of exit statuses."""
    for index, code in enumerate(codes):
        if not 0 <= code <= 255:
            declared.refuse((*path, index), f"invalid exit status `{code}`", "allowed: 0 to 255")
    return tuple(codes)


def build_upgrade(declared: Declared) -> Upgrade | None:
    """Build the rolling update settings; None without `upgrade:`."""
    settings = declared.settings.upgrade
    if settings is None:
        return None
    if declared.app == MAIN:
        hint = "move this key to the `app.yaml` of an app deployed with `hw deploy`"
        declared.warn(("upgrade",), "`upgrade` has no effect in platform.yaml", hint)
    if settings.surge and (declared.kind == "task" or declared.settings.instances is None):
        hint = "add `instances:` to the service, or remove `surge`"
        declared.refuse(("upgrade", "surge"), "`surge` requires a service with `instances`", hint)
    if settings.smoke and declared.kind == "task":
        declared.refuse(
            ("upgrade", "smoke"),
            "tasks cannot have smoke tests",
            "remove `smoke`; the task's own result decides whether the deployment continues",
            key=True,
        )
    smoke = tuple(
        probe for index, test in enumerate(settings.smoke) if (probe := _smoke_test(declared, test, index)) is not None
    )
    order = {"sequence": settings.sequence or 0, "first": settings.sequence == 0}
    return settings.to_spec(Upgrade, smoke=smoke, files=tuple(settings.files), **order)


def _smoke_test(declared: Declared, test: SmokeTest, index: int) -> Probe | None:
    path = ("upgrade", "smoke", index)
    kind = one_kind(declared, test, SMOKE_KINDS, path)
    if kind is None:
        return None
    if kind in QUERY_KINDS:
        return _query(declared, test, path, kind)
    _reject_unused_keys(declared, test, path, ("address", "expect"), "`sql` and `jmx`")
    if kind == "log":
        pattern = _pattern(declared, test.log or "", (*path, "log"))
        return Probe("log", pattern, test.every, test.timeout, test.failures)
    return _probe(declared, test, path, kind, test.every)


def _query(declared: Declared, test: SmokeTest, path: tuple[str | int, ...], kind: Any) -> Probe | None:
    """Build a `sql` or `jmx` smoke test."""
    _reject_unused_keys(declared, test, path, HTTP_KEYS)
    target = declared.text(getattr(test, kind), *path, kind)
    example = "service:db, sqlite:${data_dir}/shop.db or postgresql://…" if kind == "sql" else "9010 or 127.0.0.1:9010"
    if not test.address:
        declared.refuse(path, f"`{kind}` requires an address", f"add `address: …`, such as {example}")
        return None
    address = declared.text(test.address, *path, "address", secrets=kind == "sql")  # the helper reads it from stdin
    if kind == "sql" and not address.startswith(("sqlite:", "postgresql://", "postgres://", "${")):
        declared.refuse((*path, "address"), f"unsupported database `{address.partition(':')[0]}`", f"write {example}")
    if kind == "jmx" and "#" not in target and "${" not in target:
        hint = "write NAME#ATTRIBUTE, such as `java.lang:type=Runtime#Uptime`"
        declared.refuse((*path, kind), "no attribute or operation is specified", hint)
    expect = declared.text(test.expect, *path, "expect") if test.expect is not None else ""
    timeout_s = test.timeout if "timeout" in test.model_fields_set else QUERY_TIMEOUT_S
    return Probe(kind, target, test.every, timeout_s, test.failures, address=address, expect=expect)
