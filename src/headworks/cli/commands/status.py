"""`hw status`: the state of the platform on one screen, with a suggested next command."""

import shlex
import time
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

import click

from headworks.cli.commands.history import event_line
from headworks.cli.context import CliContext, unreachable_servers
from headworks.cli.declaration import declare
from headworks.cli.options import output_options, unit_name, which_node
from headworks.cli.text import Display, age, cut, wrap_line
from headworks.client import Answer, Client, name_of
from headworks.client.find_home import label
from headworks.client.responses import (
    Condition,
    Fault,
    FaultTolerance,
    InstanceShape,
    LogLines,
    OffsiteSummary,
    Platform,
    PoolShape,
    UnitDetail,
    Why,
)
from headworks.client.waiting import trouble_of
from headworks.errors import Error, Refused
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.names import instance_of, short, short_names, split_node, unit_of
from headworks.operations.applied_files import edited
from headworks.operations.drift import missing_directory_warnings, older_system, outdated
from headworks.operations.times import clock
lazy from headworks.cli.commands.health import past, view
lazy from headworks.host.output.reader import LogQuery, read_logs
lazy from headworks.model.alarms.rules import others_id, split_alarm_id
lazy from headworks.model.health.conditions import IN_RESPONSE_MAX

EVENTS, LINES = 5, 5
POOLS_MAX, SKIPPED_MAX, TARGETS_MAX = 3, 3, 3
NODES_MAX = 10  # with more nodes, their instance counts are omitted
UNMET_MAX, REASON_LINES, WORDS = 5, 2, 2  # so that everything fits on 24 lines
UNHEALTHY = ("topics_trouble", "without_node", "faults", "store_unreachable")  # exit status 3
WARNINGS = ("conditions", "stale", "damages", "machine", "stage_problems", "stage_warnings")
# These kinds of condition are printed from fields of their own.
KINDS_WITH_FIELDS = frozenset(
    {"unit", "store", "cluster-store", "topics", "topics-warning", "fault", "incident", "damage", "machine", "backup"}
    | {"stage", "stage-warning"}
)


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@unit_name(required=False)
@which_node
@click.option("--at", metavar="WHEN", help="Show a past time, as in `hw health --at`: `14:05` or `10m` (ago).")
@click.option("--strict", is_flag=True, help="Exit with status 3 on any condition, including warnings.")
@output_options
@click.pass_obj
def status(cli: CliContext, name: str | None, at: str | None, strict: bool) -> None:
    """Show an overview of the platform or a unit.

    With NAME, shows the unit's state, recent runs and logs. Exits with status 0 if all units and topics are in their
    desired state, which includes units stopped on purpose, and with 3 otherwise. An unreachable node or cluster store,
    a missing instance, a node on an old release and other platform faults also cause exit status 3. Warnings, such
    as a blocked stage or an expiring certificate, do so only with --strict.
    """
    client = cli.all_nodes()
    if at is not None and strict:
        raise Refused("cannot use --strict with --at", hint="use `hw health --at`, which fails on any condition")
    if at is not None:
        _status_at(cli, name, at)
        return
    response: Platform | UnitDetail
    if name is None:
        response = platform = client.platform()
        cli.show(
            platform,
            lambda data, display: platform_view(
                data, display, _redacted(cli, _fetch_details(client.at_once(), None, data))
            ),
        )
        is_unmet = bool(platform.get("unmet") or _degraded_count(platform))
    else:
        response = unit = _unit_with_conditions(client, name)
        cli.show(
            unit, lambda data, display: unit_view(data, display, _redacted(cli, _fetch_details(client.at_once(), name)))
        )
        is_unmet = not all(instance["unit"]["ok"] for instance in unit["instances"])
    if (
        is_unmet
        or trouble_of(response)
        or unreachable_servers(response)
        or any(map(response.get, UNHEALTHY))
        or (strict and any(map(response.get, WARNINGS)))
    ):
        raise click.exceptions.Exit(Exit.UNMET)


def _unit_with_conditions(client: Client, name: str) -> UnitDetail:
    """A unit with the faults and conditions that name it or its app, such as an instance missing on another node."""
    unit = client.unit(name)
    try:
        why = client.at_once().fetch(Why, "GET", f"/v1/why/{quote(name)}", brief=1)
    except Error:  # the system process is unavailable, which the unit's status already reports
        return {**unit, "faults": [], "conditions": []}
    unit["faults"] = [fault for fault in why.get("faults", ()) if fault["affects"]]
    unit["conditions"] = [condition for condition in why.get("conditions", ()) if condition["affects"]]
    return unit


def _status_at(cli: CliContext, name: str | None, at: str) -> None:
    """Show the health history at that time: unhealthy units, and the machine."""
    if name is not None:
        raise Refused("cannot use --at with a unit name", hint=f"hw events {short(name)} --since {at!r}")
    response = cli.all_nodes().health(at=past(at, time.time()))
    cli.show(response, view)
    if any(part["state"] != "ok" for part in response["parts"] if split_node(part["id"])[0] == "units"):
        raise click.exceptions.Exit(Exit.UNMET)


def _redacted(cli: CliContext, details: Answer) -> Answer:
    """Hide secrets from a restricted caller before the view truncates lines."""
    if redactor := cli.redactor():
        details["lines"] = [(name, redactor.known(text)) for name, text in details["lines"]]
        details = redactor.cleaned(details)
    return details


def _fetch_details(client: Client, name: str | None, platform: Platform | None = None) -> Answer:
    """Fetch recent events and output, plus configuration drift for the platform or the explanation for a unit."""
    digest = (platform.get("digest") or "") if platform else ""
    details: dict[str, Any] = {"events": [], "lines": [], "edited": edited(client.home, digest)}
    if platform is not None:
        details |= {
            "label": label(client.home),
            "outdated": [*outdated(client), *missing_directory_warnings(client.home)],
        }
        details["older"] = older_system(client.home, platform.get("system_pid"))
    try:
        subject = client.unit(name)["name"] if name else None
        details["events"] = client.events(limit=EVENTS, about=subject)["events"]
        if name:
            details["why"] = client.why(name)
    except Error:
        pass
    try:
        names = [_name(instance) for instance in client.unit(name)["instances"]] if name else []
        if client.node is not None:
            entries = client.fetch(LogLines, "GET", "/v1/logs", name=name, tail=LINES)["lines"]
            details["lines"] = [(instance_of(line["run"]), line["text"]) for line in entries]
        else:
            lines = read_logs(client.home, names, LogQuery(tail=LINES, unread=True))
            details["lines"] = [(line.instance, line.data[:1000].decode("utf-8", "replace")) for line in lines]
    except Error:
        pass  # nothing was written yet
    return details


def _name(instance: InstanceShape) -> str:
    return name_of(instance["unit"])


def _violations(conditions: Sequence[Condition]) -> str:
    """The count is a lower bound if the response is full, or if one condition stands for a rule's further keys."""
    ids = [split_node(condition["id"])[0] for condition in conditions if condition["kind"] == "rule"]
    if not ids:
        return ""
    is_partial = len(conditions) >= IN_RESPONSE_MAX or any(id == others_id(split_alarm_id(id)[0]) for id in ids)
    return ("at least " if is_partial else "") + pluralize(len(ids), "rule violation")


def _verdict(response: Platform) -> tuple[str, str]:
    """The headline and its colour."""
    unmet = response.get("unmet") or []
    count = sum(response["counts"].values())
    if "stale" in response:
        headline, colour = f"{pluralize(count, 'instance')}; the system process is unavailable", "yellow"
    elif trouble_of(response):
        headline, colour = f"{pluralize(count, 'instance')}; cannot persist state: {trouble_of(response)}", "red"
    elif response.get("topics_trouble") and not unmet:
        headline, colour = f"{pluralize(count, 'instance')}; topics have problems", "red"
    elif unmet:
        headline, colour = f"{len(unmet)} of {pluralize(count, 'instance')} unhealthy", "red"
    elif unplaced := response.get("without_node"):
        headline, colour = f"{pluralize(count, 'instance')}; {len(unplaced)} more cannot be placed", "red"
    elif response.get("store_unreachable"):
        headline, colour = f"{pluralize(count, 'instance')}; the cluster store is unreachable", "red"
    elif nodes := unreachable_servers(response):
        headline, colour = f"{pluralize(count, 'instance')}; {pluralize(len(nodes), 'node')} unreachable", "red"
    elif faults := response.get("faults"):
        headline, colour = f"{pluralize(count, 'instance')}; {pluralize(len(faults), 'platform fault')}", "red"
    elif degraded := _degraded_count(response):
        headline, colour = (
            f"{pluralize(count, 'instance')}; {pluralize(degraded, 'replicated service')} degraded",
            "red",
        )
    elif stages := {unit_of(problem.partition(" ")[0]) for problem in response.get("stage_problems") or ()}:
        headline, colour = f"{pluralize(count, 'instance')}; {pluralize(len(stages), 'stage')} cannot deliver", "yellow"
    elif violations := _violations(response.get("conditions") or ()):
        headline, colour = f"{pluralize(count, 'instance')}; {violations}", "yellow"
    elif failures := [condition for condition in response.get("conditions") or () if condition["kind"] == "device"]:
        headline, colour = f"{pluralize(count, 'instance')}; {pluralize(len(failures), 'device failure')}", "yellow"
    elif warnings := response.get("stage_warnings"):
        headline, colour = f"{pluralize(count, 'instance')}; {pluralize(len(warnings), 'stage warning')}", "yellow"
    elif edges := response.get("unreachable"):
        headline, colour = (
            f"{pluralize(count, 'instance')} healthy; {pluralize(len(edges), 'edge node')} unreachable",
            "yellow",
        )
    elif problems := response.get("conditions") or response.get("machine") or response.get("damages"):
        headline, colour = f"{pluralize(count, 'instance')}; {pluralize(len(problems), 'warning')}", "yellow"
    elif untested := {name.partition("@")[0] for name in response.get("untested") or ()}:
        services = pluralize(len(untested), "service")
        headline, colour = f"{pluralize(count, 'instance')}; {services} not tested yet", "yellow"
    else:
        headline, colour = f"{pluralize(count, 'instance')}, all healthy", "green"
    return headline, colour


def platform_view(response: Platform, display: Display, details: Answer) -> list[str]:
    """`hw.status/1` as text."""
    headline, colour = _verdict(response)
    title = response["platform"] and (details.get("label") or response["platform"])
    name = display.paint(title or "unconfigured platform", "bold")
    lines = [f"{name}  {display.paint(headline, colour)}"]
    lines.append("  " + ", ".join(f"{number} {display.state(word)}" for word, number in response["counts"].items()))
    if instances := response.get("instances"):
        lines.append("  " + _nodes(instances))
    boot = response["boot"]
    version = f"Headworks {response['version']}; " if response.get("version") else ""
    uptime = f", running for {age(response['started_at'], display)}" if response.get("started_at") else ""
    system = "not responding" if "stale" in response and boot.get("pid") else _process(response["system_pid"])
    processes = f"boot {_process(boot.get('pid'))}, system {system}{uptime}"
    lines.append(display.paint(f"  {version}home {response['home']}; {processes}", "dim"))
    if response.get("socket"):
        shared = [f"{app}/{name}" for app, names in response["shared"].items() for name in names]
        sharing = f"; its units share {', '.join(map(short, shared))}" if shared else ""
        lines.append(display.paint(f"  listening on {response['socket']}{sharing}", "dim"))
    lines += _fault_tolerance(response.get("fault_tolerance"), display)
    lines += _offsite(response.get("offsite") or [], display)
    lines += _pools(response.get("pools") or [], len(instances or ()) > 1)
    lines += _unmet(response, display) + _stage_problems(response.get("stage_problems") or [], display)
    lines += _stage_problems([*(response.get("stage_warnings") or ()), *(response.get("stage_advice") or ())], display)
    lines += _faults(response.get("faults") or [], display) + _faults(_other_conditions(response), display)
    if response.get("topics_trouble"):
        lines += [
            "",
            *(f"  {display.paint('✗', 'red')} {problem}" for problem in response["topics_trouble"].splitlines()),
        ]
    if machine := [*filter(None, [response.get("shared_store")]), *(response.get("machine") or ())]:
        marked = (f"  {display.paint('✗', 'red')} {strip_controls(problem)}" for problem in machine)
        lines += ["", *(part for problem in marked for part in wrap_line(problem, display.width, hang=4))]
    for damage in response.get("damages") or ():
        lines += ["", f"  {display.paint('✗', 'red')} {damage['text']}", f"    {display.paint(damage['fix'], 'dim')}"]
    notes = _upgrade_notes(response)
    notes += _skipped_lines(response.get("skipped") or [])
    hints = (
        *notes,
        response.get("topics_warning"),
        details.get("edited"),
        details.get("older"),
        *details.get("outdated", ()),
    )
    hints += tuple(response.get("data_warnings", ())[:UNMET_MAX])
    for text in filter(None, hints):
        lines += ["", display.paint(f"  {text}", "yellow")]
    lines += [] if response.get("unmet") else _tail(details, display)  # a crash loop would fill it with repetitions
    return [*lines, "", f"  try     {display.paint(_suggested_command(response), 'cyan')}"]


def _fault_tolerance(tolerance: FaultTolerance | None, display: Display) -> list[str]:
    if not tolerance:
        return []
    summary = display.paint(tolerance["summary"], "green" if tolerance["survives_node_loss"] else "yellow")
    details = (f"    {strip_controls(text)}" for text in tolerance["details"])
    return [
        f"  fault tolerance: {summary}",
        *(part for text in details for part in wrap_line(text, display.width, hang=6)),
    ]


def _offsite(summaries: list[OffsiteSummary], display: Display) -> list[str]:
    """`last off-site backup 40s ago, last drill 2d ago`; the oldest first."""

    def ago(at: float | None) -> str:
        return "pending" if at is None else f"{age(at, display)} ago"

    lines = []
    for summary in sorted(summaries, key=lambda summary: summary["backup_at"] or 0)[:POOLS_MAX]:
        node = f" of {summary['node']}" if summary["node"] else ""
        drill = f", last drill {ago(summary['drill_at'])}" if summary["has_drills"] else ""
        lines.append(f"  last off-site backup{node} {ago(summary['backup_at'])}{drill}")
    return lines


def _degraded_count(response: Platform) -> int:
    """The number of replicated services with a member that is not in sync."""
    tolerance = response.get("fault_tolerance")
    services = tolerance.get("services", []) if tolerance else []
    return sum(any(member["state"] != "synced" for member in service["members"]) for service in services)


def _nodes(instances: dict[str, int]) -> str:
    """`on 2 nodes: main 5, edge-1 3`."""
    named = ", ".join(f"{node} {count}" for node, count in instances.items())
    return f"on {pluralize(len(instances), 'node')}" + (f": {named}" if len(instances) <= NODES_MAX else "")


def _pools(pools: list[PoolShape], with_nodes: bool) -> list[str]:
    """`pool database: 2 of 2 slots in use, 3 waiting`; the busiest first."""
    lines = []
    for pool in sorted(pools, key=lambda pool: (-pool["waiting"], -pool["used"]))[:POOLS_MAX]:
        node, waiting = (
            f" on {pool['node']}" if with_nodes else "",
            f", {pool['waiting']} waiting" * bool(pool["waiting"]),
        )
        line = f"  pool {pool['name']}{node}: {pool['used']} of {pluralize(pool['slots'], 'slot')} in use{waiting}"
        lines.append(line if pool["declared"] else f"{line}; platform.yaml does not declare it")
    omitted = len(pools) - POOLS_MAX
    return [*lines, f"  … and {pluralize(omitted, 'more pool')}: hw status --json"] if omitted > 0 else lines


def _skipped_lines(tasks: list[str]) -> list[str]:
    """A reminder of the skipped tasks, which appear successful but do nothing."""
    more = f" and {len(tasks) - SKIPPED_MAX} more" if len(tasks) > SKIPPED_MAX else ""
    return [f"skipped because of `skip: true`: {', '.join(map(short, tasks[:SKIPPED_MAX]))}{more}"] if tasks else []


def _unmet(response: Platform, display: Display) -> list[str]:
    """The unhealthy instances, with the last output of those that failed."""
    unmet, output = (
        _causes_first(response),
        {entry["instance"]: entry["lines"] for entry in response.get("output") or ()},
    )
    lines = [""] if unmet else []
    for reason in unmet[:UNMET_MAX]:
        lines += wrap_line(
            f"  {display.paint('✗', 'red')} {short_names(strip_controls(reason))}", display.width, hang=4
        )[:REASON_LINES]
        tail = [line for line in output.get(reason.partition(" ")[0], ()) if any(map(str.isalnum, line))]  # no `^^^^`
        lines += [cut(f"      {display.paint(strip_controls(line), 'dim')}", display.width) for line in tail[-WORDS:]]
    return [*lines, f"  … and {len(unmet) - UNMET_MAX} more: hw ps"] if len(unmet) > UNMET_MAX else lines


def _upgrade_notes(response: Platform) -> list[str]:
    """The notes on deployments, without the placement failures and rollbacks that a listed condition repeats."""
    conditions = _other_conditions(response)
    rolled_back = tuple(
        f"rolled back {condition['id'].split(':')[2]} to "
        for condition in (conditions if len(conditions) <= UNMET_MAX else ())
        if condition["id"].startswith("faults:rollback:") and condition["id"].count(":") > 2
    )
    listed = " ".join(fault["text"] for fault in (response.get("faults") or [])[:UNMET_MAX])
    notes = []
    for note in response.get("upgrades") or ():
        if note.startswith(rolled_back):
            continue
        instance, _, reason = note.partition(": ")
        if instance not in response.get("without_node", ()) or reason not in listed:
            notes.append(short_names(strip_controls(note)))
    return notes


def _other_conditions(response: Platform) -> list[Condition]:
    """The conditions that no other field describes, including the last ones reported by unreachable nodes."""
    unreachable = {node["node"] for node in response.get("unreachable") or ()}
    return [
        condition
        for condition in response.get("conditions") or ()
        if condition["kind"] not in KINDS_WITH_FIELDS or (condition["node"] and condition["node"] in unreachable)
    ]


def _faults(faults: Sequence[Fault | Condition], display: Display) -> list[str]:
    lines = [""] if faults else []
    alarms_last = sorted(faults, key=lambda fault: fault.get("kind") in ("rule", "device"))  # they come in floods
    for fault in alarms_last[:UNMET_MAX]:
        mark = display.paint("✗", "red") if fault.get("failed", True) else display.paint("!", "yellow")
        lines += wrap_line(f"  {mark} {strip_controls(fault['text'])}", display.width, hang=4)
        if fault["fix"]:
            lines += wrap_line(f"    {display.paint(strip_controls(fault['fix']), 'dim')}", display.width, hang=4)
    omitted = len(faults) - UNMET_MAX
    return [*lines, f"  … and {omitted} more: hw status --json"] if omitted > 0 else lines


def _stage_problems(problems: list[str], display: Display) -> list[str]:
    """Format stage problems as warnings: the records wait in the source, which is normal at the edge."""
    lines = [""] if problems else []
    for problem in problems[:TARGETS_MAX]:
        marked = f"  {display.paint('!', 'yellow')} {short(strip_controls(problem))}"
        lines += wrap_line(marked, display.width, hang=4)[:REASON_LINES]
    omitted = len(problems) - TARGETS_MAX
    return [*lines, f"  … and {omitted} more: hw ps"] if omitted > 0 else lines


def _causes_first(response: Platform) -> list[str]:
    """The unhealthy instances, with those that only wait for others last."""
    return sorted(response.get("unmet") or (), key=lambda reason: reason.split(" ", 3)[2] in ("waiting:", "skipped:"))


def _process(pid: int | None) -> str:
    return f"pid {pid}" if pid else "not running"


def _suggested_command(response: Platform) -> str:
    if "stale" in response:
        return "hw doctor" if response["boot"].get("pid") else "hw up"
    if trouble_of(response) or response.get("damages"):
        return "hw doctor"
    if not response["unmet"] and response.get("topics_trouble"):
        return "hw doctor"
    if response["unmet"]:
        return f"hw why {short(_causes_first(response)[0].partition(' ')[0])}"
    if response.get("without_node"):
        return "hw app ls"
    if faults := response.get("faults"):
        return strip_controls(faults[0]["command"])
    if response.get("store_unreachable") or response.get("unreachable"):
        return "hw node ls"
    if response.get("machine"):
        return "hw health"
    if problems := response.get("stage_problems") or response.get("stage_warnings"):
        return f"hw why {short(problems[0].partition(' ')[0])}"
    if conditions := response.get("conditions"):
        return strip_controls(conditions[0]["command"])
    return "hw top" if response["counts"] else "hw up DIRECTORY"


def unit_view(response: UnitDetail, display: Display, details: Answer) -> list[str]:
    """`hw.unit/1` as text."""
    spec = response.get("spec") or {}
    lines = [f"{display.paint(short(response['name']), 'bold')}  {spec.get('kind', 'no longer in the configuration')}"]
    lines += [f"  {strip_controls(spec['description'])}"] if spec.get("description") else []
    lines += [display.paint(f"  runs    {' '.join(spec['command'])}", "dim")] if spec.get("command") else []
    for instance in response["instances"]:
        lines += _instance(instance, display)
    for unit, condition in response["needs"].items():
        lines.append(f"  needs   {short(unit)} {condition}")
    lines += [f"  needs   a slot in pool {spec['pool']}"] if spec.get("pool") else []
    lines += [display.paint("  skip    triggers do not run the command", "yellow")] if spec.get("skip") else []
    lines += [display.paint("  bypass  records pass unchanged", "yellow")] if spec.get("bypass") else []
    for firing in response["next"][:3]:
        remaining = span(max(0.0, firing["at"] - display.now))
        lines.append(f"  next    {clock(firing['at'], now=display.now)}, in {remaining}: {firing['trigger']}")
    if response["stderr"] and not all(instance["unit"]["ok"] for instance in response["instances"]):
        lines += [
            "",
            "  recent stderr",
            *(f"    {display.paint(strip_controls(line), 'red')}" for line in response["stderr"][-LINES:]),
        ]
    conditions = [condition for condition in response.get("conditions") or () if condition["kind"] != "unit"]
    lines += _faults(conditions or response.get("faults") or [], display) + _tail(details, display)
    why = details.get("why") or {}
    try_next = why.get("try") or f"hw logs -f {short(response['name'])}"
    return [*lines, "", f"  try     {display.paint(try_next, 'cyan')}"]


def _instance(instance: InstanceShape, display: Display) -> list[str]:
    unit, run, last = instance["unit"], instance["run"], instance["last"]
    state = f"{display.state(unit['found'])} for {age(unit['since_at'], display)} (desired: {unit['wanted']})"
    line = f"  {name_of(unit).partition('/')[2]}  {state}"
    lines = [line + (f", pid {unit['pid']}" if unit["pid"] else f": {unit['reason']}")]
    lines += (
        [f"    update  {unit['update']}: {strip_controls(unit['update_reason'])}"] if unit.get("update_reason") else []
    )
    lines += [f"    says    {strip_controls(run['status'])}"] if run and run["status"] else []
    if (newest := run or last) and newest.get("arguments"):
        lines.append(f"    given   {strip_controls(shlex.join(newest['arguments']))}")
    if last:
        when = f"{age(last['ended_at'], display)} ago after {span(last['ran_s'])}"
        lines.append(f"    last    {short(last['id'])} ended {when}: {last['end']}")
    if unit["again_at"]:
        lines.append(f"    retry   in {span(max(0.0, unit['again_at'] - display.now))}")
    return [*lines, *(f"    waits   {start}" for start in instance["waiting"])]


def _tail(details: Answer, display: Display) -> list[str]:
    lines = ["", "  recent events"] if details["events"] else []
    lines += [cut(f"    {event_line(event, display)}", display.width) for event in details["events"]]
    lines += ["", "  recent output"] if details["lines"] else []
    return lines + [
        cut(f"    {display.paint(short(name), 'cyan')} {strip_controls(text)}", display.width)
        for name, text in details["lines"]
    ]
