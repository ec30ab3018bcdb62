"""Deprecated spellings behave like their replacements, and appear only in `hw validate` and the reference."""

import json
import re
from pathlib import Path

import click
import pytest

from headworks.cli.main import hw, main
from headworks.cli.session_prompt import commands_of
from headworks.config import ConfigError, load
from headworks.config.schema.describe import explain, fields_below, json_schema
from headworks.deprecations import ALL_COMMANDS, COMMANDS, TLS_OPTIONS, deprecated_commands
from support.config import loaded_from

ROOT = Path(__file__).parents[3]
HEAD = "version: 2\nplatform: p\n"
RENAMED = [old for old in COMMANDS if "--" not in old]
STAGE = "topics: {t: {}}\nstages: {s: {from: t, to: 'https://example.org/in#OPTIONS'}}\n"


def command(line: str) -> click.Command:
    current: click.Command | None = hw
    for word in line.split()[1:]:
        assert isinstance(current, click.Group)
        current = current.get_command(click.Context(current), word)
    assert current is not None
    return current


@pytest.mark.parametrize("old", RENAMED)
def test_an_old_command_runs_its_replacement(capsys, old: str) -> None:
    alias, current = command(old), command(COMMANDS[old].by)
    assert (alias.callback, alias.params) == (current.callback, current.params)
    assert not current.hidden
    assert main([*old.split()[1:], "--help"]) == 0
    assert capsys.readouterr().out.startswith(f"Usage: {old} ")


@pytest.mark.parametrize("old", ALL_COMMANDS)
def test_help_and_completion_omit_an_old_spelling(capsys, old: str) -> None:
    *parents, word = old.split()[1:]
    assert main(["help", "--all", *parents]) == 0
    assert not re.search(rf"^  {word}\b", capsys.readouterr().out, re.MULTILINE)
    assert not parents or word not in commands_of(parents[0])


def test_the_manual_and_messages_use_current_spellings() -> None:
    old = re.compile("|".join([*(rf"\b{line}\b" for line in ALL_COMMANDS), *(f"[?&]{name}=" for name in TLS_OPTIONS)]))
    listings = {"deprecations.py", "command-line.md", *(page.name for page in ROOT.glob("docs/upgrading/*.md"))}
    files = [ROOT / "README.md", *(path for top in ("docs", "examples", "src") for path in (ROOT / top).rglob("*"))]
    texts = [path for path in files if path.suffix in (".md", ".py", ".js", ".yaml") and path.name not in listings]
    assert len(texts) > 500
    assert [(path, match[0]) for path in texts if (match := old.search(path.read_text()))] == []


def test_an_old_key_builds_the_same_unit_and_is_not_suggested(tmp_path: Path) -> None:
    text = HEAD + "classes: {pinned: {KEY: 0-1}}\nservices: {web: {class: pinned, command: [sh]}}\n"
    old, new = (loaded_from(tmp_path, text.replace("KEY", key)) for key in ("cpus", "cpu_affinity"))
    assert old.spec == new.spec and old.spec.units["main/web"].cpus == (0, 1)
    assert (len(old.deprecations), old.warnings, new.deprecations) == (1, (), ())
    assert "cpus" not in fields_below("services.web")
    assert "Replaced by `cpu_affinity`" in explain("services.web.cpus")
    assert "Since 0.3.0." in explain("services.web.cpu_affinity")
    assert json_schema()["$defs"]["Service"]["properties"]["cpus"]["deprecated"]


def test_a_key_cannot_be_set_in_both_spellings(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, HEAD + "services: {web: {command: [sh], cpus: 0-1, cpu_affinity: 0}}")
    assert [error.message for error in raised.value.errors] == ["`cpus` is the older name of `cpu_affinity`"]


@pytest.mark.parametrize(
    ("text", "replacements"),
    [
        (STAGE.replace("OPTIONS", "cert=c.pem&cert_key=k.pem"), ["certificate", "key"]),
        (STAGE.replace("OPTIONS", "certificate=c.pem&key=k.pem"), []),
        ("engines: {store: 'etcd://k1:2379?cert=c.pem&key=k.pem'}", ["certificate"]),
        ("tasks: {t: {command: [hw, topic, mend, t]}}", ["hw topic repair"]),
        ("tasks: {t: {command: [hw, console, token, t]}}", ["hw access add NAME --role ROLE --token"]),
        ("tasks: {t: {command: [hw, console, tokens]}}", []),
    ],
)
def test_old_options_and_commands_get_a_hint(tmp_path: Path, text: str, replacements: list[str]) -> None:
    hints = [notice.hint.split("`")[1] for notice in loaded_from(tmp_path, HEAD + text).deprecations]
    assert sorted(hints) == replacements


@pytest.mark.parametrize(
    ("argv", "expected"),
    [
        (["/usr/bin/hw", "upgrade", "0.3.0", "--healthy-for=5"], ["hw upgrade --healthy-for"]),
        (["hw", "--home", "plant", "--node=a", "app", "remove", "x"], ["hw app remove"]),
        (["sh", "-ec", "hw history && git push; exec hw topic mend t"], ["hw history", "hw topic mend"]),
        (["git", "push"], []),
        (["hw", "logs", "history"], []),
        (["hw", "--home"], []),
    ],
)
def test_only_commands_of_hw_are_recognised(argv: list[str], expected: list[str]) -> None:
    assert list(deprecated_commands(argv)) == expected


@pytest.mark.parametrize(("lower", "upper"), [("cpus", "cpu_affinity"), ("cpu_affinity", "cpus")])
@pytest.mark.parametrize(("value", "expected"), [("0", (0,)), ("null", ())])
def test_either_spelling_overrides_the_other(tmp_path: Path, lower: str, upper: str, value: str, expected) -> None:
    base, overlay = tmp_path / "platform.yaml", tmp_path / "overlay.yaml"
    base.write_text(f"""{HEAD}
classes: {{pinned: {{{lower}: 0-1, command: [sh], env: {{{lower}: a}}}}}}
services:
  derived: {{class: pinned, {upper}: {value}, env: {{{upper}: b}}}}
  layered: {{command: [sh], {lower}: 0-1}}
""")
    overlay.write_text(f"services: {{layered: {{{upper}: {value}}}}}")
    units = load([base, overlay]).spec.units
    assert units["main/derived"].cpus == units["main/layered"].cpus == expected
    assert units["main/derived"].env == {lower: "a", upper: "b"}


def test_an_option_cannot_be_set_in_both_spellings(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, HEAD + STAGE.replace("OPTIONS", "cert=a.pem&certificate=b.pem"))
    assert [error.message for error in raised.value.errors] == ["`cert` is the older name of `certificate`"]


def test_a_hint_does_not_quote_a_password(tmp_path: Path) -> None:
    text = HEAD + STAGE.replace("OPTIONS", "cert=a.pem").replace("//", "//user:hunter2@")
    notices = "\n".join(notice.render() for notice in loaded_from(tmp_path, text).deprecations)
    assert "`cert`" in notices and "a literal password" in notices and "hunter2" not in notices


@pytest.mark.parametrize("old", COMMANDS)
def test_a_typo_is_not_corrected_to_an_old_spelling(capsys, old: str) -> None:
    assert main(old[:-1].split()[1:]) == 2
    assert old.rsplit(maxsplit=1)[-1] not in capsys.readouterr().err


@pytest.mark.parametrize(("file", "head"), [("platform.yaml", HEAD), ("app.yaml", "version: 2\napp: shop\n")])
def test_validate_reports_old_spellings_and_succeeds(capsys, tmp_path: Path, file: str, head: str) -> None:
    (tmp_path / file).write_text(head + "services: {web: {command: [sh], cpus: 0}}\n")
    assert main(["--home", str(tmp_path / "home"), "validate", str(tmp_path), "--json"]) == 0
    output = capsys.readouterr()
    (notice,) = json.loads(output.out)["deprecations"]
    assert f"{file}:3:33: `cpus` is deprecated" in notice and "`cpus` is deprecated" in output.err
