"""Every configuration key appears in the plan. A new key needs a change in plan_keys.yaml."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from headworks.cli.plan_output import plan_lines
from headworks.cli.text import Display
from headworks.config import Checks, load, plan
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.config.differences.compare import changed_release_settings
from headworks.config.known_secrets import load_redactor
from headworks.config.reading.diagnostics import ConfigError
from headworks.config.schema.describe import json_schema
from headworks.model.specs import PlatformSpec
from support.certificates import self_signed

GROUPS = yaml.safe_load(Path(__file__).with_name("plan_keys.yaml").read_text())
SAME_KEYS = {"AppAlerts": "Alerts", **dict.fromkeys(("Class", "Service", "Task", "Stage"), "Unit")}
NOT_IN_A_SPEC = {
    "Platform.version": "has no effect",
    "Console.insecure": "only permits the other settings",
    "AlertRule.hold_fields": "has no effect",
    "Sasl.insecure": "only permits the other settings",
    "Platform.app": "selects the app that is compared",
    "Unit.nodes": "is part of a replicated service's definition; see test_setting_changes.py",
}
RELEASE_KEYS = {  # the new value, and the line of `hw deploy --plan`
    "Platform.release": ("v2", "release: (none) → v2"),
    "Platform.build": ([["make", "all"]], "build: (none) → make all"),
    "Platform.build_env": ({"PASSWORD": "hunter2-hunter2"}, "build_env.PASSWORD: (none) → ‹redacted›"),
    "Platform.test": ([["make", "check"]], "test: (none) → make check"),
    "Platform.shared": (["uploads/"], "shared: (none) → uploads/"),
    "Platform.per_node_files": (True, "per_node_files: false → true"),
    "Platform.skip_ignored": (False, "skip_ignored: true → false"),
    "Platform.keep": (2, "keep: 3 → 2"),
    "Platform.secrets": ({"db": "generate"}, "secrets.db: (none) → generate"),
    "Unit.test": ([["true"]], "services.web.test: (none) → true"),
}
APP = yaml.safe_load("""
vars: {v: a}
classes: {c: {nice: 1}, d: {nice: 5}}
calendars: {workdays: {weekdays: [mon, tue, wed]}, holidays: {dates: "2030-01-01"}}
topics: {t: {}, u: {}, w: {compact: true}, x: {}}
services:
  web: {class: c, command: [sh, "${v}"]}
  other: {command: [sh]}
tasks:
  job: {command: [sh]}
""")
PLATFORM = {"platform": "p", "pools": {"p": 1}, "stages": {"feed": {"from": "mqtt://m/a", "to": "x"}}}
FILES = {
    "a.env": "A=1\n",
    "b.env": "A=2\n",
    "a.json": '{"type": "object", "version": "2.0"}',
    "b.json": '{"type": "object", "version": "2.1"}',
    "a.csv": "name,table,address,type\nc,holding,1,uint16\n",
    "b.csv": "name,table,address,type\nc,holding,2,uint16\n",
    "days.txt": "2030-03-01\n",
    "more.yaml": "services: {more: {command: [sh]}}\n",
}


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("home") / "modules/shop/version/1"
    path.mkdir(parents=True)
    for name, text in FILES.items():
        (path / name).write_text(text)
    for name in "ab":
        certificate, marker, key = self_signed(name, -1, 99).partition("-----BEGIN PRIVATE")
        (path / f"{name}.pem").write_text(certificate)
        (path / f"{name}.key").write_text(marker + key)
    return path


def merged(base: Any, overlay: Any) -> Any:
    if isinstance(base, list) and isinstance(overlay, list) and len(base) == len(overlay):
        return list(map(merged, base, overlay))
    if not (isinstance(base, dict) and isinstance(overlay, dict)):
        return overlay
    return base | {key: merged(base.get(key), value) for key, value in overlay.items()}


def spec_with(directory: Path, group: dict[str, Any], change: dict[str, Any]) -> PlatformSpec:
    nested: Any = group.get("with", {}) | change
    tree = merged(APP | ({"app": "shop"} if group.get("app") else PLATFORM), group.get("file", {}))
    if nested:
        for key in filter(None, reversed(group["at"].split("."))):
            nested = [nested] if key == "0" else {key: nested}
        tree = merged(tree, nested)
    (directory / ("app.yaml" if group.get("app") else "platform.yaml")).write_text(json.dumps(tree))
    try:
        return loaded_spec(directory, is_app=group.get("app", False))
    except ConfigError as error:
        pytest.fail(error.render())


def loaded_spec(directory: Path, *, is_app: bool) -> PlatformSpec:
    if is_app:
        platform = PlatformSpec("p", {}, {"streams": "embedded"})
        return load_app(directory, PlatformContext(platform, str(directory.parents[3]), True), Checks()).spec
    return load(directory).spec


@pytest.mark.parametrize(
    ("group", "key"),
    [pytest.param(group, key, id=f"{group['section']}.{key}") for group in GROUPS for key in group["set"]],
)
def test_a_changed_key_is_in_the_plan(group: dict[str, Any], key: str, directory: Path) -> None:
    change = {key: group["set"][key], **group.get("needs", {})}
    planned = plan(spec_with(directory, group, {}), spec_with(directory, group, change))
    expected = re.escape(group.get("as", {}).get(key, key))
    matches = [setting for setting in planned.settings if re.search(rf"(^|\.){expected}($|[.\[])", setting.key)]
    assert planned.changed and matches, list(map(str, planned.settings))
    assert str(matches[0]).partition(": ")[2] in "\n".join(plan_lines(planned, Display(0, None, False, False)))


@pytest.mark.parametrize("key", RELEASE_KEYS)
def test_a_changed_release_setting_is_in_the_plan(key: str, directory: Path) -> None:
    home = directory.parents[3]

    def settings(change: dict[str, Any]) -> dict[str, Any]:
        (directory / "app.yaml").write_text(json.dumps(merged(APP | {"app": "shop"}, change)))
        context = PlatformContext(PlatformSpec("p", {}, {"streams": "embedded"}), str(home))
        return load_app(directory, context, Checks()).release_settings(directory)

    section, name = key.split(".")
    value, expected = RELEASE_KEYS[key]
    change = {"services": {"web": {name: value}}} if section == "Unit" else {name: value}
    (setting,) = changed_release_settings("shop", settings({}), settings(change), load_redactor(home))
    assert str(setting) == f"apps.shop.{expected}"
    assert setting.risk == ("data" if name == "keep" else None)


def schema_keys() -> Iterator[tuple[str, bool]]:
    """Each key, and whether it is a section whose own keys are listed too."""
    for schema in (json_schema("platform"), json_schema("app")):
        for name, section in {"Platform": schema, **schema["$defs"]}.items():
            for key, definition in section.get("properties", {}).items():
                yield f"{SAME_KEYS.get(name, name)}.{key}", '"$ref"' in json.dumps(definition)


def test_the_plan_cases_cover_every_schema_key() -> None:
    covered = {f"{group['section']}.{key}" for group in GROUPS for key in group["set"]} | {
        *NOT_IN_A_SPEC,
        *RELEASE_KEYS,
    }
    places = {part for group in GROUPS for part in group["at"].split(".")}
    keys = dict(schema_keys())
    entered = {key for key, is_section in keys.items() if is_section and key.partition(".")[2] in places}
    assert keys.keys() - covered - entered == set()
    assert covered - keys.keys() == set()
