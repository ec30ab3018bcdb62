"""Units and their instances, for `hw ps`, `hw status NAME` and live views.

The functions below the endpoints are pure functions of a `Snapshot`.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from operator import attrgetter
from typing import Any

import msgspec
from msgspec import structs

from headworks import names
from headworks.core.supervision import rollout
from headworks.model.cluster.merged_response import MergedResponse, int_parameter, merged_errors
from headworks.model.specs import UnitSpec
from headworks.model.state import Exit, Instance, Run, Status
from headworks.model.supervision.selection import Selector
from headworks.model.supervision.unit_list import ExitShape, ListedUnit, UnitQuery, UnitShape, select, with_texts
from headworks.names import number_of, split_app, split_node, unit_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.logs.logs import stderr_tail
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import is_set, number
from headworks.system.views.hanging_tasks import hanging_reason
from headworks.system.views.snapshot import GONE, Snapshot, actual_state, is_deploying, is_met, late_reason
from headworks.system.views.upcoming import Firing, Range, upcoming


class Units(MergedResponse, frozen=True):
    """Response of GET /v1/units.

    `count` is the total number of matches, of which `units` may be one page. `counts` has, for each value of `show`,
    the number of instances that match the other filters.
    """

    platform: str | None
    units: list[UnitShape]
    trouble: str = ""  # why commits are failing; the data is then from the last one
    count: int = 0
    counts: dict[str, int] = msgspec.field(default_factory=dict)
    names: list[str] = msgspec.field(default_factory=list)  # with `names=1`, in place of `units`
    schema: str = "hw.ps/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Units], here: str, query: Mapping[str, str]) -> Units:
        """Merge, sort and paginate the units, which each node has already filtered."""
        units = [
            ListedUnit(structs.replace(unit, node=node, here=node == here))
            for node, response in answers.items()
            for unit in response.units
        ]
        chosen, _ = select(units, UnitQuery(sort=query.get("sort", "name")))
        part = slice(
            offset := int_parameter(query, "offset") or 0,
            None if (limit := int_parameter(query, "limit")) is None else offset + limit,
        )
        names = sorted((name for response in answers.values() for name in response.names), key=_order)
        counts = Counter[str]()
        for response in answers.values():
            counts.update(response.counts)
        return cls(
            next((response.platform for response in answers.values() if response.platform), None),
            [listed.unit for listed in chosen[part]],
            trouble=merged_errors(answers, here),
            count=sum(response.count for response in answers.values()),
            counts=dict(counts),
            names=names[part],
        )

    @classmethod
    def part_of(cls, query: Mapping[str, str]) -> dict[str, Any]:
        """Request all pages up to the current one from each node, because any of them may end up on the merged page."""
        limit = int_parameter(query, "limit")
        return {"offset": 0} if limit is None else {"offset": 0, "limit": (int_parameter(query, "offset") or 0) + limit}


class RunShape(msgspec.Struct, frozen=True):
    """An active or finished run."""

    id: str
    cause: str
    pid: int | None
    started_at: float | None
    ready_at: float | None
    status: str
    attempt: int
    ended_at: float | None = None
    ran_s: float | None = None
    ok: bool | None = None
    end: str | None = None  # description of the exit
    exit: ExitShape | None = None
    request: str | None = None  # that started the run
    arguments: list[str] = []  # that were added to its command
    skipped: bool = False  # no program was started, because the task had `skip`


class InstanceShape(msgspec.Struct, frozen=True):
    """An instance with its current and last run."""

    unit: UnitShape
    run: RunShape | None
    last: RunShape | None
    waiting: list[str]  # causes of the pending starts


class UnitDetail(MergedResponse, frozen=True):
    """Response of GET /v1/units/{name}."""

    name: str
    spec: UnitSpec | None
    instances: list[InstanceShape]
    needs: dict[str, str]  # unit: the condition it must be in
    next: list[Firing]
    stderr: list[str]
    trouble: str = ""  # as in hw.ps/1
    schema: str = "hw.unit/1"

    @classmethod
    def joined(cls, answers: Mapping[str, UnitDetail], here: str, query: Mapping[str, str]) -> UnitDetail:
        """Merge the nodes' instances. The configuration is taken from the first response."""
        first = next(iter(answers.values()))
        return structs.replace(
            first,
            instances=[
                structs.replace(instance, unit=structs.replace(instance.unit, node=node, here=node == here))
                for node, response in answers.items()
                for instance in response.instances
            ],
            next=sorted((firing for response in answers.values() for firing in response.next), key=attrgetter("at")),
            stderr=[line for response in answers.values() for line in response.stderr],
            trouble=merged_errors(answers, here),
        )


@endpoint(
    "GET",
    "/v1/units",
    role="viewer",
    query=("name*", "label*", "app", "filter", "show", "sort", "names", "brief", "redacted"),
    numbers=("offset", "limit"),
    anywhere=True,
)
async def units(context: ApiContext, http: Http) -> Units:
    """List instances, optionally filtered by `name`, `label` (such as `team=plc`) and `app`.

    `filter` has search terms for the name, state, reason or description. `show` selects a kind, such as problems, and
    `sort` an order, descending with a leading `-`; `model/supervision/unit_list.py` lists both. `offset` and `limit`
    select a page. `names=1` returns only names, `brief=1` omits CPU and memory usage, and `redacted=1` removes secrets
    before filtering.
    """
    query = http.query_params
    unit_query = UnitQuery(query.get("filter", ""), query.get("show", "all"), query.get("sort", "name"))
    unit_query.check()
    only_names = is_set(http, "names")
    is_brief = only_names or is_set(http, "brief") or query.get("limit") == "0"
    snapshot = await context.snapshot(usage=not is_brief, of=query.getlist("name"))
    state = snapshot.state
    matches = names.resolve_all(words, state.instances) if (words := query.getlist("name")) else None
    choice = Selector(tuple(query.getlist("label")), query.get("app"))
    if any(choice):
        specs = {name: state.unit(name) for name in (state.instances if matches is None else matches)}
        matches = tuple(name for name, spec in specs.items() if choice.fits(name, spec.labels if spec else {}))
    response = list_units(snapshot, matches)
    redactor = await redactor_for(context, http)
    shown = response.units if redactor is None else [with_texts(unit, redactor.known) for unit in response.units]
    chosen, counts = select([ListedUnit(unit) for unit in shown], unit_query)
    offset = int(number(http, "offset", 0, len(chosen)))
    part = chosen[offset : offset + int(number(http, "limit", len(chosen), len(chosen)))]
    return msgspec.structs.replace(
        response,
        units=[] if only_names else [listed.unit for listed in part],
        names=[listed.name for listed in part] if only_names else [],
        count=len(chosen),
        counts=counts,
    )


@endpoint("GET", "/v1/units/{name:path}", role="viewer", query=("brief",), anywhere=True)
async def unit(context: ApiContext, http: Http) -> UnitDetail:
    """Get a unit and its runs. `stderr` holds its latest stderr lines within the last 2 MiB of output.

    `brief=1` omits the output and the CPU and memory usage, which is faster.
    """
    is_brief = is_set(http, "brief")
    snapshot = await context.snapshot(usage=not is_brief, of=[http.path_params["name"]])
    matches = names.resolve(http.path_params["name"], snapshot.state.instances)
    full_name = snapshot.state.instances[matches[0]].unit
    spec = snapshot.state.unit(full_name)
    period = Range(snapshot.now.wall, count=5, units=frozenset({full_name}))
    return UnitDetail(
        name=full_name,
        spec=spec,
        instances=[instance_shape(snapshot, name) for name in matches],
        needs={name: str(condition) for name, condition in spec.depends_on.items()} if spec is not None else {},
        next=upcoming(snapshot.state, snapshot.now, period),
        stderr=[] if is_brief else await stderr_tail(http, context.home, matches),
        trouble=snapshot.trouble,
    )


def desired_state(instance: Instance, kind: str) -> str:
    """Return an instance's desired state. A task is `up` while it has an active or pending run."""
    if instance.held:
        return "held"
    up = instance.up if kind == "service" else instance.run is not None or bool(instance.starts)
    return "up" if up else "down"


def unit_shape(snapshot: Snapshot, instance: Instance) -> UnitShape:
    """Convert an instance to its row in `hw ps`."""
    spec = snapshot.state.spec_of(instance)
    kind = spec.kind if spec is not None else "service"
    update = rollout.update_progress(snapshot.state, instance, snapshot.now)
    app, name = split_app(instance.unit)
    number = instance.name.removeprefix(instance.unit).removeprefix(".")
    run, last = instance.run, instance.last
    cpu_percent, rss_bytes = snapshot.usage.get(run.id, (None, None)) if run is not None else (None, None)
    status, is_gone = actual_state(snapshot, instance), run is not None and run.id in snapshot.gone
    hangs, late = hanging_reason(snapshot.state, instance, snapshot.now), late_reason(snapshot.state, instance)
    return UnitShape(
        app=app,
        name=name,
        instance=int(number) if number else None,
        kind=kind,
        wanted=desired_state(instance, kind),  # type: ignore[arg-type]
        found=status.value,
        run=run.id if run is not None else None,
        pid=run.pid if run is not None and not is_gone else None,
        ready=status in {Status.READY, Status.RELOADING},
        restarts=instance.restarts,
        started_at=snapshot.wall(run.started_at) if run is not None else None,
        version=spec.version if spec is not None else "",
        exit=exit_shape(last.exit) if last is not None else None,
        reason=GONE if is_gone else instance.reason,
        since_at=snapshot.wall(instance.since_at) or 0.0,
        again_at=snapshot.wall(instance.again_at),
        cpu_percent=cpu_percent,
        rss_bytes=rss_bytes,
        ok=is_met(instance, kind)
        and not is_gone
        and not hangs
        and not late
        and (update is None or update.state != "stopped"),
        update="" if update is None else "stopped" if update.state == "stopped" else "pending",
        update_reason="" if update is None else update.reason,
        on_start=instance.unit in snapshot.state.index.with_platform,
        description=spec.description if spec is not None else "",
        backlog=run.status if run is not None and spec is not None and spec.stage is not None else "",
        bypass=spec is not None and spec.bypass,
        failures=instance.failures,
        deploying=is_deploying(snapshot, instance),
        hangs=hangs,
        late=late,
        limits=spec.resources if spec is not None and spec.resources else msgspec.UNSET,
        cgroup=snapshot.cgroup_of(instance) or msgspec.UNSET,
        oom_kills=instance.oom_kills or msgspec.UNSET,
    )


def list_units(snapshot: Snapshot, names: Iterable[str] | None = None) -> Units:
    """All instances, or these, in the order of their names."""
    instances = snapshot.state.instances
    chosen = sorted(instances if names is None else (name for name in names if name in instances), key=_order)
    spec = snapshot.state.spec
    shapes = [unit_shape(snapshot, instances[name]) for name in chosen]
    return Units(spec.name if spec is not None else None, shapes, trouble=snapshot.trouble)


def _order(name: str) -> tuple[str, int, str]:
    unit, node = split_node(unit_of(name))
    return unit, number_of(name) or 0, node


def exit_shape(end: Exit | None) -> ExitShape | None:
    """Convert an exit to its API representation."""
    return None if end is None else ExitShape(end.code, end.signal, end.oom, end.known)


def run_shape(snapshot: Snapshot, run: Run | None) -> RunShape | None:
    """Convert a run to its API representation."""
    if run is None:
        return None
    return RunShape(
        id=run.id,
        cause=run.cause,
        pid=run.pid,
        started_at=snapshot.wall(run.started_at),
        ready_at=snapshot.wall(run.ready_at),
        status=run.status,
        attempt=run.attempt,
        ended_at=snapshot.wall(run.ended_at),
        ran_s=run.ran_s,
        ok=run.ok,
        end=str(run.exit) if run.exit is not None else None,
        exit=exit_shape(run.exit),
        request=run.request,
        arguments=list(run.arguments),
        skipped=run.exit is not None and run.exit.skipped,
    )


def instance_shape(snapshot: Snapshot, name: str) -> InstanceShape:
    """Convert an instance and its runs to their API representation."""
    instance = snapshot.state.instances[name]
    waiting = [start.cause for start in instance.starts]
    return InstanceShape(
        unit_shape(snapshot, instance), run_shape(snapshot, instance.run), run_shape(snapshot, instance.last), waiting
    )
