"""Plugins end to end: installation with pip, use in a stage, and removal."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from support.cli import Done, Site, site
from support.waiting import wait_for
from support.wheels import plugin_wheel

UNITS = """
topics: {raw: {}, levels: {}, copies: {}}
services:
  sleeper: {command: [sleep, "86400"], ready: spawned}
stages:
  decode:
    {from: raw, to: levels, plugin: level, options: {scale: 10}, ready: {notify: 1m}, restart: {backoff_max: 200ms}}
  copy: {from: raw, to: copies}
"""
PLUGIN = """
def level(record, scale):
    for word in record.value.split():
        yield {"value": {"level": int(word, 16) * int(scale), "by": "VERSION"}}
"""


def add(here: Site, *about: str) -> Done:
    return here.hw("plugin", "add", str(plugin_wheel(here.root, *about)), "--json", env={"PIP_NO_INDEX": "1"})


def values(here: Site, topic: str) -> list[Any]:
    done = here.hw("topic", "tail", topic, "--from", "earliest", "--json")
    return [record["value"] for record in done.json["records"]] if done.code == 0 else []


@contextmanager
def site_with_plugin() -> Iterator[Site]:
    with site() as test_site:
        test_site.up()
        add(test_site, "tank_plugins", "1.0", PLUGIN).good()
        test_site.up(UNITS)
        yield test_site


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site_with_plugin() as test_site:
        yield test_site


def test_a_plugin_is_listed_used_removed_and_replaced() -> None:
    with site_with_plugin() as here:
        (first,) = here.hw("plugin", "ls", "--json").good().json["plugins"]
        assert (first["name"], first["package"], first["version"]) == ("level", "tank-plugins", "1.0")
        assert re.search(rf"level +tank-plugins +1.0 +{first['digest'][:10]}\n", here.hw("versions").good().out)
        here.hw("topic", "produce", "raw", "0a 0b", "0c no-number", "-k", "tank").good()
        wait_for(lambda: values(here, "raw.dlq"), "the dead letter")
        wait_for(lambda: values(here, "levels") == [{"level": 100, "by": "1.0"}, {"level": 110, "by": "1.0"}], "levels")
        assert "the plugin `level` failed: ValueError" in here.hw("topic", "tail", "raw.dlq", "--json").out
        assert '"level":100' in here.hw("stage", "try", "decode").good().out

        others = {name: unit["pid"] for name, unit in here.units().items() if name != "decode"}
        assert here.hw("plugin", "rm", "level").good().out == "removed tank-plugins: level\n"
        here.hw("topic", "produce", "raw", "0d").good()
        missing = "cannot find the plugin `level`: it is not installed"
        wait_for(lambda: missing in here.hw("why", "decode").out, "the stage to say why it waits")
        wait_for(lambda: len(values(here, "copies")) == 3, "the other stage")
        assert missing in here.hw("stage", "try", "decode").err and here.hw("plugin", "ls").good().out == "no plugins\n"
        assert "the plugin `level` is not installed, so `decode` cannot run" in here.hw("apply").good().err
        assert here.hw("restart", "decode").code == 1 and missing in here.hw("logs", "decode").out

        (second,) = add(here, "tank_plugins", "1.1", PLUGIN).good().json["plugins"]
        assert second["digest"] != first["digest"]
        wait_for(lambda: values(here, "levels")[2:] == [{"level": 130, "by": "1.1"}], "the record that has waited")
        assert others == {name: unit["pid"] for name, unit in here.units().items() if name != "decode"}


def test_a_stage_that_waits_for_its_plugin_starts_when_it_is_added() -> None:
    with site() as here:
        late = "{from: a, to: b, plugin: level, options: {scale: 1}, restart: {backoff: 1h, backoff_max: 1h}}"
        here.write(f"topics: {{a: {{}}}}\nstages: {{late: {late}}}\n")
        here.hw("up", ".", "-d").good()
        here.until("late", "backoff")
        add(here, "tank_plugins", "1.0", PLUGIN).good()
        here.until("late", "ready")


@pytest.mark.slow
def test_a_running_stage_gets_a_new_version(here: Site) -> None:
    here.until("decode", "ready")
    (added,) = add(here, "tank_plugins", "2.0", PLUGIN).good().json["plugins"]
    here.hw("topic", "produce", "raw", "ff").good()
    wait_for(lambda: {"level": 2550, "by": "2.0"} in values(here, "levels"), "the new version")
    assert add(here, "tank_plugins", "2.0", PLUGIN).good().json["plugins"] == [added]
    Path(added["folder"], "tank_plugins.py").write_text(PLUGIN)
    assert here.hw("plugin", "ls", "--json").json["plugins"][0]["digest"] != added["digest"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("about", "told"),
    [
        (("tank_plugins", "3.0", "import tomorrow"), "ModuleNotFoundError: No module named 'tomorrow'"),
        (("tank_plugins", "3.1", "level = 5"), "5 is not a callable object"),
        (("plain", "1", PLUGIN, ""), "it has no plugins"),
        (("rival", "1", PLUGIN), "tank-plugins already provides the plugin `level`"),
    ],
)
def test_a_package_that_cannot_be_used_changes_nothing(here: Site, about: tuple[str, ...], told: str) -> None:
    before = here.hw("plugin", "ls", "--json").json, sorted((here.home / "modules").iterdir())
    done = add(here, *about)
    assert done.code and told in done.out + done.err
    assert (here.hw("plugin", "ls", "--json").json, sorted((here.home / "modules").iterdir())) == before


def test_no_plugin_code_is_imported_without_plugins(tmp_path: Path) -> None:
    text = "version: 2\nplatform: p\ntopics: {a: {}}\nstages: {copy: {from: a, to: b}}\n"
    (tmp_path / "platform.yaml").write_text(text)
    code = """
import json, sys
import headworks.cli.main, headworks.stage.worker, headworks.system.api.application, headworks.system.assemble
from headworks.config.building.host_checks import Checks
from headworks.config.loading import load
load(sys.argv[1], checks=Checks.here(sys.argv[1]))
print(json.dumps([name for name in sys.modules if name.startswith("headworks") and "plugin" in name]))
"""
    done = subprocess.run([sys.executable, "-c", code, tmp_path], capture_output=True, check=True)
    assert json.loads(done.stdout) == ["headworks.connectors.plugin", "headworks.connectors.plugin.declaration"]
