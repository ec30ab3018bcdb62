"""Checks across units: unknown names, dependency cycles, unreachable conditions and duplicate addresses.

`depends_on:` and `after:` triggers form one graph, because a cycle through both also blocks its units forever. The
traversal uses a stack rather than recursion, because a chain of ten thousand tasks is legal.

Read next: `host_checks.py`, for the checks that depend on this machine.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from headworks.config.building.declared import Declared
from headworks.config.building.proxy import check_proxies
from headworks.config.reading.layers import MAIN
from headworks.config.reading.suggestions import did_you_mean
from headworks.model.limits import ARGUMENT_BYTES_MAX, CONFIG_BYTES_MAX, INSTANCES_MAX, UNIT_BYTES_MAX
from headworks.model.scheduling.triggers import After, Condition, Data, File, Manual
from headworks.model.specs import UnitSpec

Pair = tuple[Declared, UnitSpec]


def check_units(units: Mapping[str, Pair], names: set[str], more_bytes: int) -> None:
    """Check all units against each other.

    `names` includes invalid units, so that references to them are not reported too. `more_bytes` is the size of the
    configuration without its units.
    """
    for declared, spec in units.values():
        for path, name, condition in _dependencies(spec):
            if name not in names:
                short = {other.removeprefix(f"{declared.app}/") for other in names}
                written = name.removeprefix(f"{declared.app}/")
                declared.refuse(
                    (*path, written), f"unknown unit `{written}`", did_you_mean(written, short, "units"), key=True
                )
            elif name in units:
                _check_condition(declared, path, units[name][1], condition)
        _check_follows(declared, spec, units)
        _check_skip(declared, spec)
    _check_cycles(units)
    _check_addresses(units)
    _check_sizes(units, more_bytes)


def check_pools(units: Iterable[Pair], names: Collection[str]) -> None:
    """Reject references to undeclared pools."""
    for declared, spec in units:
        if spec.pool and spec.pool not in names:
            declare = f"declare it at the top of platform.yaml: `pools: {{{spec.pool}: 2}}`"
            hint = did_you_mean(spec.pool, names, "pools") if names else declare
            declared.refuse(("pool",), f"unknown pool `{spec.pool}`", hint)


def _dependencies(spec: UnitSpec, *, always: bool = False) -> Iterator[tuple[tuple[str | int, ...], str, Condition]]:
    """Yield the key path, full name and condition of each unit that this one waits for.

    `always` skips `after:` triggers when another trigger could also start the unit.
    """
    for name, condition in spec.depends_on.items():
        yield ("depends_on",), name, condition
    for index, trigger in enumerate(spec.triggers):
        if isinstance(trigger, After) and not (always and len(spec.triggers) > 1):
            for name, condition in trigger.units.items():
                yield ("trigger", index, "after"), name, condition


def _check_condition(declared: Declared, path: tuple[str | int, ...], other: UnitSpec, condition: Condition) -> None:
    if other.kind == "service" and other.restart.policy == "always" and condition in ("succeeded", "completed"):
        written = other.full_name.removeprefix(f"{declared.app}/")
        message = f"`{written}` is a service that always runs, so it never reaches `{condition}`"
        declared.refuse((*path, written), message, "wait for `ready`, or declare it under `tasks:`")
    elif path == ("depends_on",) and _is_manual_task(other):
        written = other.full_name.removeprefix(f"{declared.app}/")
        message = f"`{declared.name}` will not start until you run `{written}`"
        declared.warn((*path, written), message, f"add `trigger: on-start` to run the task `{written}` automatically")


def _is_manual_task(unit: UnitSpec) -> bool:
    """Whether neither a trigger nor a deployment runs this task."""
    is_deployed = unit.upgrade is not None and unit.app != MAIN
    return unit.kind == "task" and not is_deployed and all(isinstance(trigger, Manual) for trigger in unit.triggers)


def _check_follows(declared: Declared, spec: UnitSpec, units: Mapping[str, Pair]) -> None:
    """`follow: stop` and `follow: end` require a dependency that runs continuously."""
    for name, follow in spec.follows.items():
        is_continuous = spec.depends_on[name] in ("started", "ready") and (
            name not in units or units[name][1].kind == "service"
        )
        if follow != "restart" and not is_continuous:
            written = name.removeprefix(f"{declared.app}/")
            message = f"`{declared.name}` would be stopped whenever `{written}` is not running"
            hint = "use `follow: restart`; `stop` and `end` require a service with the condition `started` or `ready`"
            declared.refuse(("depends_on", written, "follow"), message, hint)


def _check_skip(declared: Declared, spec: UnitSpec) -> None:
    inputs = [trigger for trigger in spec.triggers if isinstance(trigger, Data | File) and trigger.absent_s is None]
    if spec.skip and inputs:
        noun = "records" if isinstance(inputs[0], Data) else "files"
        message = f"`skip` leaves the {noun} of `{declared.name}` pending, so downstream tasks do not start"
        declared.warn(("skip",), message, "remove `skip` to process the input that is still available")


def _check_cycles(units: Mapping[str, Pair]) -> None:
    done: set[str] = set()
    for start in units:
        path: list[str] = []
        on_path: set[str] = set()
        stack = [(start, False)]
        while stack:
            name, leaving = stack.pop()
            if leaving:
                path.pop()
                on_path.discard(name)
                done.add(name)
            elif name in on_path:
                _report_cycle(units, [*path[path.index(name) :], name])
            elif name not in done and name in units:
                path.append(name)
                on_path.add(name)
                stack.append((name, True))
                stack.extend((other, False) for _, other, _ in _dependencies(units[name][1], always=True))


def _report_cycle(units: Mapping[str, Pair], cycle: list[str]) -> None:
    declared, spec = units[cycle[0]]
    shown = " → ".join(name.removeprefix(f"{declared.app}/") for name in cycle)
    key_path = next(
        (*path, name.removeprefix(f"{declared.app}/"))
        for path, name, _ in _dependencies(spec, always=True)
        if name == cycle[1]
    )
    message = f"`{declared.name}` depends on itself" if len(cycle) == 2 else f"dependency cycle: {shown}"
    declared.refuse(key_path, message, "remove a dependency; units in a cycle can never start", key=True)


def _check_addresses(units: Mapping[str, Pair]) -> None:
    check_proxies(units.values())
    taken: dict[str, str] = {}
    for declared, spec in units.values():
        for name, address in spec.listen.items():
            if address in taken and not address.endswith(":0"):
                declared.refuse(
                    ("listen", name),
                    f"`{taken[address]}` already listens on {address}",
                    "use a different port",
                )
            taken.setdefault(address, declared.name)


def _check_sizes(units: Mapping[str, Pair], size_bytes: int) -> None:
    """Reject units that exceed the limits on instances and size."""
    count = 0
    for declared, spec in units.values():
        count_was_ok, size_was_ok = count <= INSTANCES_MAX, size_bytes <= CONFIG_BYTES_MAX
        count += spec.instances or spec.concurrency or 1
        if count_was_ok and count > INSTANCES_MAX:
            message = f"this unit takes the platform over its limit of {INSTANCES_MAX} instances"
            _refuse_unit(declared, message, "reduce the number of instances")
        try:
            size = len(msgspec.json.encode(spec))
        except UnicodeEncodeError:
            message = f"`{declared.name}` has a value that is not valid UTF-8"
            _refuse_unit(declared, message, "check the variables that it uses, such as `${env:…}`")
            continue
        size_bytes += size
        if size_was_ok and size_bytes > CONFIG_BYTES_MAX:
            message = f"this unit takes the configuration over its size limit of {CONFIG_BYTES_MAX >> 20} MiB"
            _refuse_unit(declared, message, "move long values and schemas to files, or run a second platform")
        if size > UNIT_BYTES_MAX:
            message = f"the configuration of `{declared.name}` is larger than {UNIT_BYTES_MAX // 1024} KiB"
            _refuse_unit(declared, message, "move long values to files; `${file:notes.txt}` is read when a run starts")
        elif size > ARGUMENT_BYTES_MAX:
            _check_arguments(declared, spec)


def _check_arguments(declared: Declared, spec: UnitSpec) -> None:
    """Refuse arguments and variables that are too long for Linux."""
    texts: list[tuple[tuple[str | int, ...], str]] = [
        (("command", index), text) for index, text in enumerate(spec.command)
    ]
    texts += [(("env", name), f"{name}={text}") for name, text in spec.env.items()]
    for path, text in texts:
        if len(text.encode()) > ARGUMENT_BYTES_MAX:
            message = (
                f"the value exceeds the {(ARGUMENT_BYTES_MAX + 1) // 1024} KiB limit for an argument or "
                "environment variable"
            )
            declared.refuse(path, message, "put the value in a file and pass its path to the program")


def _refuse_unit(declared: Declared, message: str, hint: str) -> None:
    declared.context.report.add(declared.location, message, hint, width=len(declared.name))
