"""Extras are installed into environments that Headworks owns, and an update cannot lose one."""

import json
import re
import subprocess
import sys
import venv
from importlib.util import find_spec
from pathlib import Path

import pytest

import headworks
from headworks import extras
from headworks.config import load
from headworks.config.needed_extras import platform_extras
from headworks.errors import Refused
from headworks.foundation import installer
from headworks.home import Layout
from headworks.operations.extra_packages import install_extras, require_extras
from headworks.system.health.sources.missing_extras import extra_conditions
from support.wheels import tiny_wheel


@pytest.fixture
def prefix(tmp_path):
    """The environment of a platform that has updated itself."""
    prefix, versions = tmp_path / "env", tmp_path / Layout.PLATFORM_VERSIONS
    venv.create(prefix, symlinks=True)
    (next(prefix.glob("lib/*/site-packages")) / "pip").symlink_to(Path(find_spec("pip").origin).parent)
    (prefix / "wheels").mkdir()
    (prefix / "lock").write_text("paho-mqtt==2.2.1\n")
    (prefix / installer.OWNED_FILE).write_text('{"wheels": "wheels", "constraints": "lock"}')
    versions.mkdir(parents=True)
    record = {"current": 1, "versions": [{"number": 1, "python": f"{prefix}/bin/python"}]}
    (versions / "versions.json").write_text(json.dumps(record))
    return prefix


def add_wheels(prefix):
    for version in ("2.2.1", "2.2.2"):
        tiny_wheel(prefix / "wheels", "paho_mqtt", version, {"paho/__init__.py": ""})
    tiny_wheel(prefix / "wheels", "protobuf", "99", {"google/protobuf/__init__.py": ""})


def test_the_locked_version_is_installed_once_even_after_an_incomplete_attempt(prefix, tmp_path):
    messages = []
    with pytest.raises(Refused, match="cannot install the extra `mqtt`"):
        install_extras(messages.append, tmp_path, ["mqtt"])
    (next(prefix.glob("lib/*/site-packages")) / "paho").mkdir()
    add_wheels(prefix)
    for _ in range(2):
        install_extras(messages.append, tmp_path, ["mqtt"])
    assert messages == [f"installing the extra `mqtt` into {prefix}"] * 2
    assert list(prefix.glob("lib/*/site-packages/paho_mqtt-2.2.1.dist-info")) and (prefix / "installed-mqtt").exists()


def test_an_extra_that_released_versions_did_not_require_only_warns(prefix, tmp_path, monkeypatch):
    (prefix / installer.OWNED_FILE).write_text("{}")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    messages = []
    install_extras(lambda text, *_: messages.append(text), tmp_path, ["redis"])
    assert messages[-1].startswith("cannot install the extra `redis`")


def test_a_failed_installation_from_a_bundle_is_refused_and_removed(prefix, tmp_path):
    tiny_wheel(prefix / "wheels", "redis", "9", {"partial.py": ""})
    with pytest.raises(Refused, match="cannot install"):
        install_extras(print, tmp_path, ["redis"])
    assert [path.name for path in prefix.glob("lib/*/site-packages/*")] == ["pip"]


def test_a_removed_extra_is_a_fault_unless_the_units_have_it(tmp_path, monkeypatch):
    stage = "topics: {t: {}}\nstages: {a: {from: 'mqtt://h/#', to: t}}"
    (tmp_path / "platform.yaml").write_text(f"version: 2\nplatform: test\n{stage}\n")
    spec = load(tmp_path).spec
    assert not list(extra_conditions(tmp_path, spec))
    monkeypatch.setitem(sys.modules, "paho", None)
    assert [condition.id for condition in extra_conditions(tmp_path, spec)] == ["extra:mqtt"]
    for module in ("paho", "google/protobuf"):
        (tmp_path / Layout.UNIT_PYTHON / f"lib/python3.{sys.version_info.minor}/site-packages" / module).mkdir(
            parents=True
        )
    assert not list(extra_conditions(tmp_path, spec))


def test_an_update_is_refused_until_the_user_has_followed_its_hint(prefix, tmp_path, monkeypatch):
    add_wheels(prefix)
    monkeypatch.setenv(installer.OPT_OUT, "0")
    with pytest.raises(Refused, match="needs the extra `mqtt`") as refused:
        require_extras(print, tmp_path, ["mqtt"], f"{prefix}/bin/python")
    subprocess.run(refused.value.hint.split("`")[1], shell=True, check=True)
    require_extras(print, tmp_path, ["mqtt"], f"{prefix}/bin/python")


def test_an_update_completes_an_extra_that_has_gained_a_package(prefix, tmp_path):
    add_wheels(prefix)
    python = f"{prefix}/bin/python"
    subprocess.run(
        [python, "-m", "pip", "install", "-q", "--no-index", "-f", prefix / "wheels", "paho-mqtt==2.2.1"], check=True
    )
    require_extras(print, tmp_path, ["mqtt"], python)
    assert list(prefix.glob("lib/*/site-packages/google/protobuf"))


def test_the_target_of_a_rollback_gets_the_extras(prefix, tmp_path):
    add_wheels(prefix)
    require_extras(print, tmp_path / "another home", ["mqtt"], f"{prefix}/bin/python")
    assert (prefix / "installed-mqtt").exists()


def test_the_users_own_environment_is_left_alone(prefix, tmp_path):
    (prefix / installer.OWNED_FILE).unlink()
    install_extras(pytest.fail, tmp_path, ["mqtt"])
    assert not list(prefix.glob("install*"))


def test_no_hint_installs_the_name_headworks():
    assert all(installer.requirements(extra) for extra in extras.all_extras())
    sources = Path(headworks.__file__).parent.rglob("*.py")
    assert not [path for path in sources if re.search(r"pip install '?headworks", path.read_text())]


def test_the_hint_of_a_unit_names_the_environment_of_headworks(tmp_path, monkeypatch):
    (tmp_path / "first").mkdir()
    (tmp_path / "first/hw").symlink_to("/tools/bin/hw")
    monkeypatch.setattr(sys, "executable", f"{tmp_path}/first/python")
    assert "/tools/bin/python -m pip install 'paho-mqtt" in installer.install_command("mqtt")


@pytest.mark.parametrize(
    ("text", "needed"),
    [
        ("services: {a: {command: [sleep, '1']}}", set()),
        (
            "topics: {t: {}}\nstages: {a: {from: 'mqtt://h/#', to: t}, b: {from: t, to: 'parquet:x'}}",
            {"mqtt", "parquet"},
        ),
        (
            "engines: {streams: 'kafka://h:1', values: 'redis://h', store: 'zookeeper://h/x'}",
            {"kafka", "redis", "zookeeper"},
        ),
        ("alerts: {to: ['apprise:${secret:pager}']}", {"apprise"}),
    ],
)
def test_required_extras_are_derived_from_the_configuration(tmp_path, text, needed):
    (tmp_path / "platform.yaml").write_text(f"version: 2\nplatform: test\n{text}\n")
    assert platform_extras(load(tmp_path).spec) == needed
