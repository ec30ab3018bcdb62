"""The interface of the previous release still exists, apart from the removals that are listed beside it.

system/cli/test_compatible_answers.py compares command output and the environment of units.
"""

import pytest

from headworks.cli.main import main
from headworks.client import find_home
from support import offer

STAGE = "topics: {t: {}}\nstages: {s: {from: t, to: 'https://example.org/in#OPTION=c.pem'}}"


def test_released_commands_keys_routes_and_modules_still_exist() -> None:
    before, current = offer.pinned("offer"), set(offer.lines())
    assert len(before) > 1000
    removed = offer.listed_as_removed(before)
    assert sorted(removed & current) == []
    assert offer.broken(before - removed, current) == []


def test_every_listed_removal_matches_a_pinned_line() -> None:
    lines = offer.pinned("offer") | offer.pinned("answers")
    assert [pattern.pattern for pattern in offer.removal_patterns() if not any(map(pattern.fullmatch, lines))] == []


@pytest.mark.parametrize(
    ("command", "configuration", "message"),
    [
        ("history shop", "", "Unknown command 'history'"),
        ("topic mend t", "", "No such command 'mend'"),
        ("console token ann", "", "No such command 'token'"),
        ("upgrade --installed", "", "No such option"),
        ("validate --offline .", "services: {web: {command: [sh], cpus: 0}}", "unknown key `cpus`"),
        ("validate --offline .", STAGE.replace("OPTION", "cert"), "`cert` is not an option"),
        ("validate --offline .", STAGE.replace("OPTION", "cert_key"), "`cert_key` is not an option"),
    ],
)
def test_a_removed_spelling_is_unknown(capsys, monkeypatch, tmp_path, command, configuration, message) -> None:
    (tmp_path / "platform.yaml").write_text(f"platform: p\n{configuration}")
    monkeypatch.chdir(tmp_path)
    assert main(["--home", str(tmp_path / "home"), *command.split()]) == 2
    assert message in capsys.readouterr().err


def test_removed_and_newly_required_items_are_detected() -> None:
    before = {"hw logs option --since value", "hw logs option -n value", "hw logs needs name"}
    now = {"hw logs option -n value", "hw logs needs until", "hw new needs name"}
    assert offer.broken(before, now) == [
        "is gone: hw logs option --since value",
        "must be given now: hw logs needs until",
    ]


def test_find_home_is_both_a_module_and_a_function(tmp_path) -> None:
    assert find_home(str(tmp_path)) == find_home.find_home(str(tmp_path)) == tmp_path
