"""Every command works with many units, or running services: ten thousand in `./test --nightly` (MANY_UNITS)."""

import shlex
import time
from collections.abc import Iterator

import pytest

from headworks.cli.main import COMMANDS
from support.cli import Done, Site, site
from support.platform import print_logs
from support.ports import free_port
from support.sizes import size
from support.terminal import Terminal

COUNT = size("MANY_UNITS", 500)
COMMAND_S = 180 + COUNT / 10
NAME = "nightly-import-of-customer-{:05}"
LAST = NAME.format(COUNT - 1)
SERVICE = "{command: [sh, -c, \"trap '' HUP; exec sleep 86400\"], reload: HUP}"
TASK = "{command: ['true'], trigger: {cron: 0 4 1 1 *}}"
APP = "version: 2\napp: shop\ntasks:\n  count: {command: [echo, '%s']}\n"
READING = (
    "ps", "ps --json", "status", "health", "logs", "events", "next", "graph", "config", "requests", "metrics", "plan",
    "validate", f"why {LAST}", f"status {LAST}", f"logs {LAST}", "doctor as-wanted", "versions", "disk", "ls",
    "alert ls", "debug state", "session -c status", "sessions", "install-service --print", "bundle ../bundle.tar.gz",
    "plugin ls", "service ls", "volume ls", "volume apply", "access ls",
)  # fmt: skip
CHANGING = (
    "hold --all", "unhold --all", "pause --all", "resume --all", "stop --all", "start --all", "restart --all",
    "reload --all", "run report", "keep run report#1", "backfill report 2020-01-01 2020-01-03", "cancel report",
    "send web hello", "exec web -- true", "rotate-events",
)  # fmt: skip
DATA = (
    "topic produce readings 7", "topic ls", "topic lag", "stage try copy", "values set level 7", "values ls",
    "store put /user/level 7", "store ls", "secret set key --generate", "secret ls", "secret rm key",
    "query 'from readings'", "report",
)  # fmt: skip
RELEASES = (
    "deploy ../one --release 1", "deploy ../two --release 2", "releases shop", "rollback shop", "upgrade shop 2",
    "test shop", "git-remote shop", "app ls", "app rm shop",
)  # fmt: skip
IN_OWN_STEPS = {"up", "down", "apply", "top", "console", "node", "backup", "restore"}
WITHOUT_UNITS = {"help", "init", "import", "explain", "completion", "version", "schema-registry", "install-nginx"}
NEEDS_A_PACKAGE = {"self-update", "machine"}  # covered in tests/system/releases and tests/system/recipes


def test_every_command_is_covered() -> None:
    tried = {line.split()[0] for line in READING + CHANGING + DATA + RELEASES}
    assert tried | IN_OWN_STEPS | WITHOUT_UNITS | NEEDS_A_PACKAGE == {
        name for group in COMMANDS.values() for name in group
    }


def configuration(kind: str, speed: int) -> str:
    """With very many `services` or `tasks`, which all depend on `speed`."""
    few = {"services": f"  web: {SERVICE}\n", "tasks": f"  report: {TASK}\n"}
    few[kind] += "".join(f"  {NAME.format(n)}: {SERVICE if kind == 'services' else TASK}\n" for n in range(COUNT))
    return (
        f"env: {{SPEED: '{speed}'}}\nconsole: {{listen: '127.0.0.1:{free_port()}'}}\n"
        "topics: {readings: {}, copies: {}}\nstages: {copy: {from: readings, to: copies}}\n"
    ) + "".join(f"{name}:\n{units}" for name, units in few.items())


def hw(here: Site, line: str) -> Done:
    began = time.monotonic()
    done = here.hw(*shlex.split(line), timeout_s=COMMAND_S)
    print(f"{time.monotonic() - began:7.1f} s  hw {line}", flush=True)
    if done.code:
        print_logs(here.home)
    assert done.code == 0, (line, done.code, done.out[-500:], done.err[-500:])
    return done


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as test_site:
        for name in ("one", "two"):
            (test_site.root / name).mkdir()
            (test_site.root / name / "app.yaml").write_text(APP % name)
        yield test_site


@pytest.mark.slow
@pytest.mark.timeout(600 + COUNT / 2)
@pytest.mark.parametrize("kind", ["tasks", pytest.param("services", marks=[pytest.mark.slow, pytest.mark.alone])])
def test_every_command_works_with_very_many_units(here: Site, kind: str) -> None:
    here.write(configuration(kind, 1))
    hw(here, "up . --wait")
    system = here.pid("system")
    for line in (*READING, *DATA, *CHANGING, *RELEASES, "console"):
        hw(here, line)
    view = Terminal(here, "top")
    view.until_shown(f"{COUNT + 3} units")
    view.type("q")
    view.ended()
    here.write(configuration(kind, 2))
    hw(here, "apply .")
    hw(here, "backup ../backup")
    hw(here, "restore ../backup --home ../restored")
    hw(here, f"node invite --node first --address 127.0.0.1:{free_port()}")
    hw(here, "node ls")
    assert len(hw(here, "ps --json").json["units"]) == COUNT + 3
    assert here.pid("system") == system, "it was busy for so long that boot replaced it"
    hw(here, "down")
    hw(here, "up --wait")
