"""`hw values`: reads, sets and watches the latest readings.

On a terminal, `watch` shows a line per name with a sparkline of the last minute. Otherwise it prints a line per
reading.
"""

import json
import re
import shutil
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import click

from headworks.cli.broken_pipe import until_output_closes
from headworks.cli.commands.values_write import write_field
from headworks.cli.context import CliContext, format_response, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import ValueCommand, output_options, search_option
from headworks.cli.text import Display, age, columns, cut, scalar
from headworks.client import Answer, Client
from headworks.client.calls import stream
from headworks.client.responses import Device, DeviceReading, Devices, SetResult, Value, Values
from headworks.client.waiting import retry_unavailable
from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.foundation.control_characters import one_line, strip_controls
from headworks.foundation.http_client import with_query
from headworks.home import Layout
from headworks.names import EVERY, on_node, short
from headworks.operations.times import clock

PAGE = 10_000
REDRAW_INTERVAL_S = 0.25
SPARKLINE_WINDOW_S = 60.0
BARS = "▁▂▃▄▅▆▇█"
BARS_SHOWN = 20
MOVES_MAX = 2000
TRIES = 5
QUALITY_COLOURS = {"uncertain": "yellow", "bad": "red", "stale": "yellow", "disconnected": "red"}
STATES_EVERY_S = 2.0  # a device fails without sending a reading
DEVICES_MAX, READINGS_SHOWN = 200_000, 4
_NUMBER = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)", re.ASCII)
_DECIMAL_COMMA = re.compile(r"[+-]?\d+,\d+", re.ASCII)


@click.group()
def values() -> None:
    """List devices and write to them, and show or set live values."""


values.add_command(write_field)


@declare(role="viewer", recorded=None)
@values.command()
@click.argument("patterns", nargs=-1)
@search_option
@output_options
@click.pass_obj
def ls(cli: CliContext, patterns: tuple[str, ...], search: str | None) -> None:
    """List values.

    PATTERNS are names or glob patterns such as `plc.*`; the default is all values.
    """
    cli.show(_fetch_all(cli.client(), patterns, search), view, _names)


@declare(role="viewer", recorded=None)
@values.command()
@click.argument("names", nargs=-1, required=True)
@output_options
@click.pass_obj
def get(cli: CliContext, names: tuple[str, ...]) -> None:
    """Print the values of NAMES, one per line."""
    by_name = {value["name"]: value for value in _fetch_all(cli.client(), names)["values"]}
    if missing := [name for name in names if name not in by_name and not set(name) & set("*?[")]:
        raise NotFound(f"cannot find a value named `{missing[0]}`", hint="run `hw values ls` to list values")
    response: Values = {"schema": "hw.values/1", "values": list(by_name.values())}
    for entry in response["values"] if cli.form in ("table", "wide") else ():
        if entry.get("state", "good") != "good":
            cli.message(f"warning: {entry['name']} is {entry['state']}", "yellow")
    cli.show(
        response,
        lambda data, display: [line for entry in data["values"] for line in value_text(entry).split("\n")],
        _names,
    )


@declare(role="viewer", recorded=None)
@values.command()
@click.argument("patterns", nargs=-1)
@click.option(
    "-l", "--label", "labels", multiple=True, metavar="SELECTOR", help="Only devices with this label, such as `line=2`."
)
@click.option(
    "--state",
    type=click.Choice(["good", "bad", "stale", "disconnected", "failed"]),
    help="Only devices in this state; `failed` is any but `good`.",
)
@search_option
@output_options
@click.pass_obj
def devices(
    cli: CliContext, patterns: tuple[str, ...], labels: tuple[str, ...], state: str | None, search: str | None
) -> None:
    """List the devices, with their states, labels and readings.

    PATTERNS are keys or glob patterns such as `pump-*`.
    """
    query = {"key": patterns, "label": labels, "state": state or "", "order": "natural", "limit": DEVICES_MAX}
    if cli.form in ("table", "wide", "name"):
        query["readings"] = READINGS_SHOWN + 1  # one more shows that the list goes on
    response = cli.client().fetch(Devices, "GET", with_query("/v1/devices", {**query, "search": search, "node": EVERY}))
    for missing in response.get("unreachable", ()):
        cli.message(f"warning: node {missing['node']} is unreachable, so its devices may be missing", "yellow")
    if response["total"] > DEVICES_MAX:
        cli.message(f"warning: only the first {DEVICES_MAX:,} devices are listed", "yellow")
    cli.show(response, devices_view, lambda data: [device["key"] for device in data["devices"]])


def devices_view(response: Devices, display: Display) -> list[str]:
    """`hw.devices/1` as a table. A failed device shows its cause first, and marks its readings as old."""
    rows = []
    for device in response["devices"]:
        labels, state = device["labels"], device["state"]
        rows.append(
            [
                one_line(strip_controls(on_node(device["key"] or short(device["stage"]), device["node"]))),
                display.paint("unconfirmed", "yellow")
                if device["doubt"]
                else display.paint(state, QUALITY_COLOURS.get(state, "")),
                age(device["at"], display) if device["at"] else "",
                one_line(strip_controls(" ".join(f"{name}={value}" for name, value in labels.items()))),
                one_line(strip_controls(_device_details(device, display))),
            ]
        )
    return columns(["DEVICE", "STATE", "AGE", "LABELS", "DETAILS"], rows, display) if rows else ["no devices"]


def _device_details(device: Device, display: Display) -> str:
    is_disconnected = device["state"] == "disconnected"
    entries = [
        entry for entry in device["last_readings"] or device["readings"] if entry["field"] not in device["labels"]
    ]
    if is_disconnected:
        entries = [entry for entry in entries if entry["value"] is not None]
    readings = [_reading_text(entry, has_state=not is_disconnected) for entry in entries[:READINGS_SHOWN]]
    listed = ", ".join(readings + ["…"] * (len(entries) > READINGS_SHOWN))
    parts = [device["reason"] or listed]
    if device["doubt"]:
        parts[0] += f" ({device['doubt']})"
    if device["since_at"]:
        parts.append(f"since {clock(device['since_at'], now=display.now)}")
    if is_disconnected and entries:
        parts.append(f"last {listed} at {clock(max(entry['at'] for entry in entries), now=display.now)}")
    if device["gateway"] and device["alert"]:
        parts.append(f"alert {short(on_node(device['alert'], device['node']))}")
    if until_at := device["silenced_until_at"]:
        parts.append(f"silenced by {device['silenced_by']} until {clock(until_at, now=display.now)}")
    return "; ".join(filter(None, parts))


def _reading_text(entry: DeviceReading, *, has_state: bool) -> str:
    state = "" if entry["state"] == "good" or not has_state else f"({entry['state']})"
    return " ".join(filter(None, (entry["field"], value_text(entry), entry["unit"], state)))


@declare(role="admin", recorded="by_api")
@values.command("set", cls=ValueCommand)
@click.argument("name")
@click.argument("value")
@click.option(
    "--quality", type=click.Choice(["good", "uncertain", "bad"]), default="good", help="Quality of the reading."
)
@output_options
@click.pass_obj
def write(cli: CliContext, name: str, value: str, quality: str) -> None:
    """Set NAME to a number, `true`, `false`, `null` or a string.

    Put `--` before a string that starts with `-`.
    """
    response = cli.client().fetch(SetResult, "PUT", "/v1/values", {name: {"value": reading(value), "quality": quality}})
    if response["refused"]:
        raise Refused(f"cannot set `{name}`", hint=next(iter(response["refused"].values())))
    if cli.form not in ("table", "wide", "name"):
        print_lines(format_response(response, cli.form))
    elif _DECIMAL_COMMA.fullmatch(value):
        cli.message(
            f"{name} was set to the string `{value}`; for a number, use a decimal point, as in "
            f"{value.replace(',', '.')}"
        )


def reading(typed: str) -> Any:
    """Parse a value as `scalar` does, also accepting the non-JSON forms `.5`, `+5`, `5.` and `True`."""
    if typed in ("True", "False"):
        return typed == "True"
    if _NUMBER.fullmatch(typed):
        normalized = re.sub(r"^(-?)\.", r"\g<1>0.", typed.removeprefix("+")).removesuffix(".")
        return typed if isinstance(value := scalar(normalized), str) else value
    return scalar(typed)


@declare(role="admin", recorded=None)
@values.command()
@click.argument("patterns", nargs=-1)
@output_options
@click.pass_obj
def watch(cli: CliContext, patterns: tuple[str, ...]) -> None:
    """Watch values for changes.

    PATTERNS are names or glob patterns such as `plc.*`; the default is all values.
    """
    client = cli.client()
    if cli.form in ("table", "wide") and sys.stdout.isatty():
        _draw(cli, client, patterns)
        return
    with until_output_closes():
        for changes in follow(client, patterns):
            if changes["lost"]:
                cli.message(f"skipped {changes['lost']} readings that arrived too quickly to display", "yellow")
            if cli.form in ("table", "wide"):
                print_lines(
                    f"{clock(entry['at'])}  {entry['name']}  {value_text(entry)}" for entry in changes["values"]
                )
                for entry in changes["values"]:
                    if _outage(entry) and entry["value"] is not None:
                        cli.message(f"warning: {entry['name']} is {entry['state']}", "yellow")
            elif cli.form == "name":
                print_lines(entry["name"] for entry in changes["values"])
            else:
                print_lines(line for entry in changes["values"] for line in format_response(entry, "json"))


def follow(client: Client, patterns: tuple[str, ...]) -> Iterator[Answer]:
    """Yield batches of changes without duplicates, reconnecting when the system process restarts."""
    latest: dict[str, Value] = {}
    target = with_query("/v1/values/watch", {"name": patterns})
    silent = 0  # consecutive connections that delivered nothing
    while silent < TRIES:
        silent += 1
        try:
            for changes in stream(str(client.home / Layout.SYSTEM_SOCKET), target):
                silent = 0
                fresh = [entry for entry in changes["values"] if not _is_unchanged(entry, latest.get(entry["name"]))]
                latest.update((entry["name"], entry) for entry in fresh)
                if fresh or changes["lost"]:
                    yield {**changes, "values": fresh}
        except Unavailable:
            if silent == TRIES:
                raise
            retry_unavailable(client, partial(client.call, "GET", "/v1/values", limit=0))


def _is_unchanged(entry: Value, other: Value | None) -> bool:
    return other is not None and all(entry[part] == other[part] for part in ("value", "at", "quality"))


def _draw(cli: CliContext, client: Client, patterns: tuple[str, ...]) -> None:
    """Redraw a live table of the values until Ctrl-C."""
    seen: dict[str, Value] = {}
    moves: dict[str, deque[tuple[float, float]]] = {}
    errors: list[Error] = []

    def listen() -> None:
        try:
            for changes in follow(client, patterns):
                for entry in changes["values"]:
                    seen[entry["name"]] = entry
                    if isinstance(entry["value"], (int, float)):
                        moves.setdefault(entry["name"], deque(maxlen=MOVES_MAX)).append((time.time(), entry["value"]))
        except Error as error:
            errors.append(error)

    threading.Thread(target=listen, daemon=True).start()
    drawn = 0
    refreshed_at = time.monotonic()
    while not errors:
        if time.monotonic() - refreshed_at > STATES_EVERY_S:
            _refresh_states(client, patterns, seen)
            refreshed_at = time.monotonic()
        width, height = shutil.get_terminal_size()
        lines = render_values(
            list(seen.values()), {name: list(points) for name, points in moves.items()}, cli.display()
        )
        frame = [f"\r\x1b[K{cut(line, width)}\n" for line in lines[: max(1, height - 1)]]
        sys.stdout.write("\x1b[A" * drawn + "".join(frame) + "\x1b[J")  # overwrites the previous frame
        sys.stdout.flush()
        drawn = len(frame)
        time.sleep(REDRAW_INTERVAL_S)
    raise errors[0]


def _refresh_states(client: Client, patterns: tuple[str, ...], seen: dict[str, Value]) -> None:
    if not any("state" in entry for entry in list(seen.values())):
        return
    with suppress(Unavailable):  # the stream reports a lasting outage
        for entry in _fetch_all(client, patterns)["values"]:
            if "state" in entry and entry["name"] in seen:
                seen[entry["name"]]["state"] = entry["state"]


def render_values(readings: list[Value], moves: dict[str, list[tuple[float, float]]], display: Display) -> list[str]:
    """The values as a table, with sparklines of the last minute."""
    if not readings:
        return ["no values yet"]
    rows = [
        [
            entry["name"],
            value_text(entry),
            sparkline(moves.get(entry["name"], []), display.now),
            _quality(entry, display),
            _age(entry, display),
        ]
        for entry in sorted(readings, key=lambda each: str(each["name"]))
    ]
    return columns(["NAME", "VALUE", "LAST MINUTE", "QUALITY", "AGE"], rows, display)


def sparkline(points: list[tuple[float, float]], now: float) -> str:
    """A sparkline of the last minute, scaled to its range. An older reading carries in from the left."""
    bars: list[float | None] = [None] * BARS_SHOWN
    for at, value in points:
        index = BARS_SHOWN - 1 - int((now - at) / (SPARKLINE_WINDOW_S / BARS_SHOWN))
        bars[min(max(index, 0), BARS_SHOWN - 1)] = value
    known = [bar for bar in bars if bar is not None]
    low, high = min(known, default=0.0), max(known, default=0.0)
    text, last = "", " "
    for bar in bars:
        if bar is not None:
            last = BARS[round((bar - low) / (high - low) * (len(BARS) - 1)) if high > low else 0]
        text += last
    return text


def view(response: Values, display: Display) -> list[str]:
    """`hw.values/1` as a table."""
    if not response["values"]:
        return ["no values; `hw values devices` lists the readings of devices"]
    rows = [
        [entry["name"], value_text(entry), _quality(entry, display), _age(entry, display), entry["by"]]
        for entry in response["values"]
    ]
    return columns(["NAME", "VALUE", "QUALITY", "AGE", "BY"], rows, display)


def value_text(reading: Value | DeviceReading) -> str:
    """A string without quotes, or any other value as JSON."""
    value = reading["value"]
    return strip_controls(value) if isinstance(value, str) else json.dumps(value)


def _quality(entry: Value, display: Display) -> str:
    word = _outage(entry) or entry["quality"]
    return display.paint(word, QUALITY_COLOURS.get(word, ""))


def _outage(entry: Value) -> str:
    """The state of the value's device, if that says more than the quality of the last reading."""
    return entry["state"] if entry.get("state") in ("stale", "disconnected") else ""


def _age(entry: Value, display: Display) -> str:
    return age(entry["at"], display)


def _fetch_all(client: Client, patterns: tuple[str, ...], search: str | None = None) -> Values:
    """Fetch all pages of the matching values."""
    query: dict[str, Any] = {"name": patterns, "search": search, "limit": PAGE}
    response = client.fetch(Values, "GET", "/v1/values", **query)
    page = response["values"]
    while len(page) == PAGE:
        page = client.fetch(Values, "GET", "/v1/values", after=page[-1]["name"], **query)["values"]
        response["values"] += page
    return response


def _names(response: Values) -> list[str]:
    return [value["name"] for value in response["values"]]
