"""The running units match the file after any change or crash, and an invalid file changes nothing."""

import json
import os
import random
import signal
from pathlib import Path
from typing import Any

from headworks.config.reading.variables import escape
from support.cli import Site, site
from support.ports import free_port
from support.sizes import FIRST_SEED, size
from support.waiting import wait_for

NAMES, VALUES = ("a", "b", "c", "d"), ("", "x", "a b", 'quo"te', "$HOME", "ü: 1", "two\nlines")
CONFIGURATIONS = size("RANDOM_CONFIGURATIONS", 6)
Wanted = dict[str, tuple[list[str], dict[str, str]]]  # by unit: its arguments and its variables


def anything(chance: random.Random) -> Wanted:
    """Generate services with random arguments and environments."""
    return {
        name: (
            ["sleep", str(chance.randint(90_000, 90_003))],
            {f"V{number}": chance.choice(VALUES) for number in range(chance.randint(0, 3))},
        )
        for name in chance.sample(NAMES, chance.randint(1, len(NAMES)))
    }


def write(here: Site, wanted: Wanted) -> None:
    units = {
        name: {
            "command": command,
            "env": {key: escape(text) for key, text in env.items()},
            "ready": "spawned",
        }
        for name, (command, env) in wanted.items()
    }
    here.write(f"services: {json.dumps(units)}\n")


def running(here: Site) -> Wanted:
    """Return the arguments and environments according to the kernel."""
    found: Wanted = {}
    for name, unit in here.units().items():
        if unit["pid"] is not None:
            process = Path(f"/proc/{unit['pid']}")
            try:
                command, environ = (
                    (process / part).read_bytes().decode().split("\0")[:-1] for part in ("cmdline", "environ")
                )
            except FileNotFoundError:
                continue
            pairs = (pair.partition("=") for pair in environ)
            found[name] = command, {key: text for key, _, text in pairs if key.startswith("V")}
    return found


def test_running_units_match_the_configuration_file() -> None:
    chance = random.Random(25 + FIRST_SEED)
    with site() as here:
        expected = anything(chance)
        write(here, expected)
        here.hw("up", "-d").good()
        for _ in range(CONFIGURATIONS):
            wait_for(lambda: running(here) == expected, f"{expected}")  # noqa: B023
            if chance.random() < 0.3:
                before = running(here)
                here.write("services: {a: {comand: [x]}}\n")
                assert here.hw("apply").code == 2 and running(here) == before
            if chance.random() < 0.3:
                os.kill(here.pid("system"), signal.SIGKILL)
                wait_for(lambda: here.hw("status").code != 69, "the next system process")
            expected = anything(chance)
            write(here, expected)
            here.hw("apply").good()


def test_a_setting_has_its_origin_and_changes_as_planned_or_not_at_all() -> None:
    """The example is the broker's listen address."""
    ports = [free_port() for _ in range(3)]

    def text(port: int) -> str:
        return f"engines: {{streams: 'embedded://127.0.0.1:{port}'}}\ntopics: {{raw: {{}}}}\n"

    def status(here: Site) -> Any:
        return here.hw("status", "--json").json

    with site(in_process=True) as here:
        here.up(text(ports[0]))
        shown = {setting["path"]: setting for setting in here.hw("config", "--origin", "--json").json["settings"]}
        assert shown["engines.streams"]["value"].endswith(str(ports[0]))
        assert shown["engines.streams"]["origin"].endswith("platform.yaml:3")
        first = wait_for(lambda: status(here) if status(here)["bootstrap"] else None, "the broker")
        here.write(text(ports[1]))
        planned = here.hw("plan", "--json").json["token"]
        here.write(text(ports[2]))
        assert here.hw("apply", "--plan", planned).code == 7
        assert (status(here)["digest"], status(here)["bootstrap"]) == (first["digest"], f"127.0.0.1:{ports[0]}")
        here.write(text(ports[1]))
        here.hw("apply", "--plan", planned).good()
        wait_for(lambda: status(here)["bootstrap"] == f"127.0.0.1:{ports[1]}", "the broker at its new address")
        assert status(here)["digest"] != first["digest"], "each version has a name of its own"
