"""Help screens, command aliases and shell completion."""

import re

import pytest
from click.shell_completion import ShellComplete

from headworks.cli.main import COMMANDS, EVERYDAY, hw, main


@pytest.mark.parametrize("names", [[], ["deploy"], ["topic", "tail"]])
def test_the_help_command_matches_the_help_option(capsys, names):
    assert main([*names, "--help"]) == 0
    expected = capsys.readouterr().out
    assert main(["help", *names]) == 0
    assert capsys.readouterr().out == expected


@pytest.mark.parametrize("names", [["depoly"], ["deploy", "shop"]])
def test_an_unknown_command_is_a_usage_error(capsys, names):
    assert main(["help", *names]) == 2
    assert names[-1] in capsys.readouterr().err


def listed_commands(text):
    return re.findall(r"^  ([a-z][a-z-]+)  +[A-Z]", text, re.MULTILINE)


def test_the_default_help_is_short_and_points_to_the_full_list(capsys):
    assert main(["--help"]) == 0
    text = capsys.readouterr().out
    assert listed_commands(text) == [name for names in EVERYDAY.values() for name in names]
    assert len(listed_commands(text)) <= 18
    assert "hw help --all" in text


def test_the_default_help_separates_readings_from_programs(capsys):
    assert main(["--help"]) == 0
    readings, programs = (
        capsys.readouterr().out.split("\nDevices, history, alarms and reports:")[1].split("\nPrograms:")
    )
    assert {"values", "query", "alert", "report"} <= set(listed_commands(readings))
    assert {"ps", "run", "deploy"} <= set(listed_commands(programs))


def test_the_full_help_lists_every_command_once(capsys):
    assert main(["help", "--all"]) == 0
    assert listed_commands(capsys.readouterr().out) == [name for group in COMMANDS.values() for name in group]


@pytest.mark.parametrize(
    ("words", "prefix", "expected"),
    [
        ([], "self", ["self-update"]),
        ([], "rele", ["releases"]),
        ([], "sen", ["send"]),
        ([], "pus", []),
        (["releases"], "--js", ["--json"]),
        (["help"], "depl", ["deploy"]),
        (["help", "topic"], "ta", ["tail"]),
        (["help", "unknown"], "", []),
    ],
)
def test_completion_offers_current_names(words, prefix, expected):
    completions = ShellComplete(hw, {}, "hw", "_HW_COMPLETE").get_completions(words, prefix)
    assert [completion.value for completion in completions] == expected


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("self-update missing.whl", "missing.whl"),
        ("self-update --installed --detach", "cannot combine"),
        ("upgrade missing.whl", "missing.whl"),
        ("upgrade headworks missing.whl --healthy-for 1", "missing.whl"),  # as the node script of 0.6.0 calls it
    ],
)
def test_self_update_validates_arguments_under_both_names(capsys, tmp_path, command, message):
    assert main([*command.split(), "--home", str(tmp_path)]) != 0
    assert message in capsys.readouterr().err
