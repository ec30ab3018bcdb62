"""The driver of the manual on a platform: installation, validation, previews, updates and backups."""

import json
import tarfile
from pathlib import Path

import pytest

from headworks.connectors import plugin
from support.cli import site
from support.scale_driver import DRIVER, driver_wheel, scale, unpack_driver
from support.waiting import wait_for

LISTS = """
stages:
  scales: {from: "plugin:scale://*:PORT?every=200ms", hosts: "csv:hosts.csv", tags: "csv:tags.csv", to: readings}
"""


def add(here, *arguments):
    return here.hw("plugin", "add", str(driver_wheel(here.root, *arguments)), "--json", env={"PIP_NO_INDEX": "1"})


def latest(here):
    tail = here.hw("topic", "tail", "readings", "-n", "4", "--json")
    return {record["key"]: record["value"] for record in tail.json["records"]} if tail.code == 0 else {}


def test_an_installed_driver_polls_a_list():
    with site() as here, scale() as port:
        here.up()
        assert [(entry["name"], entry["kind"]) for entry in add(here).good().json["plugins"]] == [("scale", "driver")]
        (here.folder / "hosts.csv").write_text("name,host,channel,hall\ndock,127.0.0.1,1,A\nsilo,127.0.0.1,2,B\n")
        (here.folder / "tags.csv").write_text("name,address,scale,offset,unit\nkg,GROSS,0.1,-0.5,kg\n")
        here.up(LISTS.replace("PORT", str(port)))
        expected = {
            "dock": {"hall": "A", "kg": 12.0, "quality": "good"},
            "silo": {"hall": "B", "kg": 24.5, "quality": "good"},
        }
        wait_for(lambda: latest(here) == expected)
        table = " ".join(here.hw("stage", "try", "scales").good().err.split())
        assert f"silo 127.0.0.1:{port} channel=2 kg GROSS * 0.1 - 0.5 24.5" in table


@pytest.mark.slow
def test_the_example_survives_an_update_and_a_removal_of_its_driver():
    example = (Path(plugin.__file__).parent / "example.yaml").read_text()
    with site() as here, scale() as port:
        (here.folder / "platform.yaml").write_text(example.replace("4001", str(port)))
        assert "not installed" in here.hw("up", str(here.folder), "-d").err
        wait_for(lambda: "not installed" in here.hw("why", "scale").out)
        add(here).good()
        wait_for(lambda: latest(here) == {"scale": {"kg": 12.5, "quality": "good"}})
        assert "must be `async`" in add(here, DRIVER + "ScaleDriver.connect = print\n", "1.1").err
        assert "rejects scale" in add(here, DRIVER.replace("channel", "input"), "1.2").good().err
        wait_for(lambda: "1.2 rejects it" in json.dumps(here.hw("status", "--json").json["stage_warnings"]))
        before = here.hw("topic", "tail", "readings", "-n", "1").out
        wait_for(lambda: here.hw("topic", "tail", "readings", "-n", "1").out != before)
        add(here, DRIVER.replace("int(value)", "-int(value)"), "2.0").good()
        wait_for(lambda: latest(here) == {"scale": {"kg": -12.5, "quality": "good"}})
        here.hw("backup", str(here.root / "backup.tar")).good()
        with tarfile.open(here.root / "backup.tar") as backup:
            assert any(name.endswith("scale-driver/scale_driver.py") for name in backup.getnames())
        here.hw("plugin", "rm", "scale").good()
        wait_for(lambda: "not installed" in json.dumps(here.hw("status", "--json").json["stage_warnings"]))


def validated(here, stages, code=DRIVER):
    here.home.mkdir(parents=True, exist_ok=True)
    unpack_driver(here.home, code)
    (here.folder / "platform.yaml").write_text(f"version: 2\nplatform: plant\nstages:\n{stages}")
    done = here.hw("validate", str(here.folder))
    return done.code, done.out + done.err


def test_the_driver_validates_options_fields_and_devices():
    stages = """
  a: {from: "plugin:scale://127.0.0.1?channel=one&chanel=1", fields: {kg: GROSS}, to: readings}
  b: {from: "plugin:scale://*", hosts: [x=127.0.0.1, "y=127.0.0.1:4001"], fields: {kg: gross}, to: readings}
"""
    with site() as here:
        code, output = validated(here, stages, DRIVER + "print('noise')\n")
    assert code == 2
    for message in ("invalid `channel`", "`chanel` is not an option", "a name such as GROSS", "same address as `x`"):
        assert message in output


@pytest.mark.parametrize(
    ("code", "message"),
    [(DRIVER, "cannot hold 0.55 exactly"), (DRIVER + "ScaleDriver.can_write = False\n", "this driver cannot write")],
    ids=["value", "driver"],
)
def test_the_driver_validates_writable_fields(code, message):
    stages = """
  a: {from: "plugin:scale://127.0.0.1", fields: {kg: LIMIT * 0.1}, writable: {kg: {values: [0.55]}}, to: readings}
"""
    with site() as here:
        status, output = validated(here, stages, code)
    assert status == 2 and message in output


def test_a_broken_driver_does_not_invalidate_the_configuration():
    stages = '  a: {from: "plugin:scale://127.0.0.1", fields: {kg: GROSS}, to: readings}\n'
    with site() as here:
        code, output = validated(here, stages, "import os; os._exit(7)")
    assert code == 0 and "exited with status 7" in output
