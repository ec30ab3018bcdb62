"""The import contracts in .importlinter hold, and each detects a violation."""

import configparser
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.tidy import ROOT
from support.tidy_names import import_cycles, sources, unused

LINT = Path(sys.executable).with_name("lint-imports")

# For each contract, a violating line and the module to put it in.
BAD = {
    "direction": ("headworks/store/types.py", "import headworks.config"),
    "connectors-by-name": ("headworks/operations/drift.py", "import headworks.connectors.mqtt.declaration"),
    "connector-declarations": ("headworks/connectors/s7/declaration.py", "import headworks.stage.interface"),
    "connector-runtimes": (
        "headworks/connectors/mqtt/declaration.py",
        "import headworks.connectors.mqtt.runtime.source",
    ),
    "pure": ("headworks/core/decide.py", "import time"),
    "console": ("headworks/console/tab.py", "import headworks.system"),
    "operations": ("headworks/operations/listener.py", "import click"),
    "api-above-nodes": ("headworks/system/cluster/peers.py", "import headworks.system.api"),
    "boot-alone": ("hwboot/wire.py", "import headworks.errors"),
    "health-only-reports": ("headworks/core/fold.py", "import headworks.core.health.machine"),
    "boot-known-by-host": ("headworks/client/offline.py", "import hwboot"),
}

# Modules that are started or imported from elsewhere.
ENTRY_POINTS = {
    "headworks/operations/self_update/bundle_installer.py": "the header of a bundle starts it",
    "headworks/cli/releases/git_hooks.py": "git hooks start it",
    "headworks/host/smoke_tests/database.py": "smoke tests start it",
    "headworks/cli/reference.py": "writes pages of the documentation",
    "headworks/config/importers/page.py": "writes a page of the documentation",
    "headworks/host/import_shim.py": "units with another Python import it",
    "headworks/nodes/run_nginx.py": "boot starts it",
    "headworks/nodes/topic_link.py": "boot starts it",
    "headworks/operations/self_update/update_path.py": "the test start of an update runs it",
    "headworks/operations/hosted_store/dump.py": "the etcd and zookeeper recipes start it",
    "headworks/operations/services/member.py": "the system process starts it",
    "headworks/system/proxy/acme_order.py": "the system process starts it",
    "headworks/operations/topics/redrive.py": "the system process starts it",
    "headworks/recipes/etcd/member.py": "its recipe starts it",
    "headworks/recipes/kafka/alive.py": "its recipe starts it",
    "headworks/recipes/keepalived/member.py": "its recipe starts it",
    "headworks/recipes/postgresql/member.py": "its recipe starts it",
    "headworks/recipes/postgresql/start_patroni.py": "its recipe starts it",
    "headworks/recipes/zookeeper/member.py": "its recipe starts it",
    "headworks/console/relay.py": "`console.https` runs it as a service",
    "headworks/historian/endpoint/worker.py": "the SQL endpoint starts it",
    "headworks/drivers/testing.py": "the tests of drivers import it",
    "headworks/stage/driver_check.py": "validation starts it",
    "headworks/stage/worker.py": "the first stage starts it",
    "headworks/unit/aio.py": "units import it",
    "headworks/unit/topics.py": "units import it",
    "headworks/history/files/merging.py": "an archive stage starts it",
    "headworks/history/series/upkeep.py": "an archive stage starts it",
    "hwboot/collector.py": "boot starts it",
}


def lint(source: Path) -> subprocess.CompletedProcess[str]:
    """Check the contracts on the packages in this directory."""
    command = [LINT, "--no-cache", ROOT / ".importlinter"]
    env = {**os.environ, "PYTHONPATH": str(source), "COLUMNS": "500"}
    return subprocess.run(command, cwd=source, env=env, capture_output=True, text=True, check=False)


def contracts() -> dict[str, str]:
    """The names of the contracts by their ids."""
    parser = configparser.ConfigParser()
    parser.read(ROOT / ".importlinter")
    return {name.split(":")[2]: parser[name]["name"] for name in parser.sections() if ":contract:" in name}


def test_import_contracts_hold() -> None:
    done = lint(ROOT / "src")
    if done.returncode:
        pytest.fail(done.stdout[done.stdout.find("Contracts") :] + done.stderr, pytrace=False)


def test_every_import_contract_detects_a_violation(tmp_path: Path) -> None:
    source = shutil.copytree(ROOT / "src", tmp_path / "src", ignore=shutil.ignore_patterns("__pycache__"))
    for module, line in BAD.values():
        with (source / module).open("a") as file:
            file.write(f"\n{line}\n")
    output = lint(source).stdout
    assert set(contracts()) == set(BAD)
    for contract, name in contracts().items():
        assert f"{name} BROKEN" in output, contract


def test_the_system_process_starts_no_module_of_the_command_line() -> None:
    """Import contracts do not see a module that is started by name."""
    modules = sources(ROOT / "src")
    users = [path for path, text in modules.items() if re.search(r"headworks\.cli\b", text)]
    users.remove("headworks/operations/self_update/node_script.py")  # a unit that runs another version's `hw`
    users.remove("headworks/operations/self_update/rehearsal.py")  # runs the `hw` of a rollback's target
    assert users and not [path for path in users if path.startswith(("headworks/system/", "headworks/operations/"))]


def test_workers_and_rules_import_no_event_loop() -> None:
    """asyncio and ssl would cost each worker about 3 MB."""
    modules = "headworks.stage.worker, headworks.stage.running, headworks.stage.alarms.alert_rule"
    code = f"import sys, {modules}; print(*sys.modules.keys() & {{'asyncio', 'ssl'}})"
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == []


def test_every_module_is_used() -> None:
    """Modules imported only by tests count as unused."""
    unused_modules = [line for line in unused(sources(ROOT / "src")) if line.partition(": ")[0] not in ENTRY_POINTS]
    assert not unused_modules, "\n".join(unused_modules)


def test_there_are_no_import_cycles() -> None:
    cycles = list(import_cycles(sources(ROOT / "src")))
    assert not cycles, "\n".join(cycles)


def test_a_cycle_is_found_also_inside_a_function_and_through_a_package() -> None:
    sample = {"p/__init__.py": "from p import a", "p/a.py": "from p.b import x", "p/b.py": "def f(): from p import y"}
    assert list(import_cycles(sample)) == ["p/__init__.py → p/a.py → p/b.py → p/__init__.py"]
    assert not list(import_cycles({**sample, "p/b.py": "import os"}))
