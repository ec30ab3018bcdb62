"""The syntax of `.env` files, and the precedence of duplicate variables."""

from pathlib import Path

import pytest

from headworks.config import RunFacts, expand_unit
from headworks.config.reading.env_file_syntax import EnvFileError, parse_env
from headworks.errors import Refused
from headworks.model.specs import EnvFile, UnitSpec
from support.config import loaded_from

KNOWN = {"HOME": "/home/plc"}
KEY = "-----BEGIN KEY-----\nMIIE=\n-----END KEY-----"


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("A=", ""),
        ("A=   ", ""),
        ("A= # nothing", ""),
        ("  A = spaced out  ", "spaced out"),
        ("export A=exported", "exported"),
        ("A=value # comment", "value"),
        ("A=value\t# comment", "value"),
        ("A=#0077be", "#0077be"),
        ("A=http://host/page#part", "http://host/page#part"),
        ("A=a=b==", "a=b=="),
        ("A=it's", "it's"),
        ("A=C:\\new", "C:\\new"),
        ("A=pa$$word$HOME", "pa$$word$HOME"),
        ("A=Zürich", "Zürich"),
        ("A='a$(b)'", "a$(b)"),
        ('A="a\\$(b)"', "a$(b)"),
        ('A=""', ""),
        ('A="-v \\\n  --fast"', "-v   --fast"),
        ('A="two  words # no comment" # comment', "two  words # no comment"),
        ('A="say \\"hi\\"\\n\\ttab \\\\ \\d \\${HOME}"', 'say "hi"\n\ttab \\ \\d ${HOME}'),
        ("A='say \"hi\" ${HOME} \\n'", 'say "hi" ${HOME} \\n'),
        (f'A="{KEY}"', KEY),
        (f"A='{KEY}'", KEY),
        ("A=${HOME}/data", "/home/plc/data"),
        ('A="${HOME}/${NO:-none}"', "/home/plc/none"),
        ("B=1\nA=${B}2", "12"),
        ("B=\nA=${B:-none}", "none"),
        ("A=1\nA=2", "2"),
        ("B=1\n\ufeffA=joined", "joined"),
        ("A='“so”\u00a0'", "“so”\u00a0"),
        ("A=5\u00a0km, “so” far", "5\u00a0km, “so” far"),
        ('A={"a": [1, 2]}', '{"a": [1, 2]}'),
    ],
)
def test_values_match_other_dotenv_parsers(line: str, value: str) -> None:
    text = f"# first\n\n{line}\nLAST=z"
    for ends in (text, text.replace("\n", "\r\n") + "\r\n"):
        variables = parse_env(ends, ".env", KNOWN)
        assert (variables["A"], variables["LAST"]) == (value, "z")


@pytest.mark.parametrize("line", ["hunter2", "A B=hunter2", "A='hunter2", 'A="hunter2', "A='x'hunter2", "=hunter2",
                                  "A=${hunter2?x}", "A=hunter2${", "A=hunter2${NO}",
                                  "A=$(cat hunter2)", 'A="$(cat hunter2)"',
                                  "A=“hunter2”", "A=\u00a0hunter2", "A=hunter2\u200b", "A=hunter2\u00a0# old",
                                  "\u200bA=hunter2", "A\u00a0=hunter2", "\x1b[32mA=hunter2"])  # fmt: skip
def test_ambiguous_lines_are_refused_by_number_without_their_value(line: str) -> None:
    with pytest.raises(EnvFileError, match=r"^\.env:3: ") as caught:
        parse_env(f"A=1\n\n{line}\nB=2", ".env", KNOWN)
    assert "hunter2" not in str(caught.value)


def test_exponential_variable_expansion_is_bounded() -> None:
    lines = "".join(f"N{number}=${{N{number - 1}}}${{N{number - 1}}}\n" for number in range(1, 60))
    with pytest.raises(EnvFileError, match=r"\.env:21: the variables expand"):
        parse_env(f"N0=x\n{lines}", ".env", {})


def environment(folder: Path, unit: UnitSpec) -> dict[str, str]:
    return expand_unit(unit, RunFacts(home=str(folder / "home"), run="main/web#1", now=0.0)).env


def test_the_order_is_file_class_unit_and_env_wins_over_env_file(tmp_path: Path) -> None:
    text = """
platform: p
env: {A: file, B: file, C: file, GONE: file, ONE: file}
env_file: all.env
classes:
  low: {env: {B: low, C: low}}
  high: {class: low, env: {C: high}}
services:
  web: {command: [sh], class: high, env: {D: unit, GONE: null}}
  own: {command: [sh], env_file: [all.env, more/own.env]}
  none: {command: [sh], env_file: null}
include: other/app.yaml
"""
    (tmp_path / "more").mkdir()
    (tmp_path / "other").mkdir()
    (tmp_path / "other/app.yaml").write_text(
        "app: shop\nenv: {A: shop}\nenv_file: shop.env\nservices: {web: {command: [sh]}}"
    )
    (tmp_path / "other/shop.env").write_text("E=shop")
    (tmp_path / "all.env").write_text("\ufeffA=all\nE=all\nF=all\nHEADWORKS_HOME=/elsewhere\nLANG=de_DE")
    (tmp_path / "more/own.env").write_text("F=own ${E}")
    units = loaded_from(tmp_path, text).spec.units
    seen = {name: environment(tmp_path, unit) for name, unit in units.items()}
    web = seen["main/web"]
    assert {name: web.get(name) for name in ("A", "B", "C", "D", "E", "F", "GONE", "ONE", "LANG")} == {
        "A": "file", "B": "low", "C": "high", "D": "unit", "E": "all", "F": "all", "GONE": None, "ONE": "file",
        "LANG": "de_DE",
    }  # fmt: skip
    assert web["HEADWORKS_HOME"] == f"{tmp_path}/home"
    assert (seen["main/own"]["E"], seen["main/own"]["F"]) == ("all", "own all")
    assert "E" not in seen["main/none"] and seen["main/none"]["A"] == "file"
    assert [seen["shop/web"].get(name) for name in ("A", "B", "E", "F")] == ["shop", "file", "shop", None]


def test_values_of_a_file_count_as_secrets(tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("TOKEN=canary\nLOG=info\n")
    unit = UnitSpec("main", "web", "service", ("sh",), "/", env_file=(EnvFile(f"{tmp_path}/.env"),))
    launch = expand_unit(unit, RunFacts(home=str(tmp_path), run="main/web#1", now=0.0))
    assert launch.secrets == ("canary",) and "canary" not in repr(launch)


def test_only_an_optional_env_file_may_be_missing(tmp_path: Path) -> None:
    def unit(*, required: bool) -> UnitSpec:
        file = EnvFile("${home}/unit-${instance}.env", required)
        return UnitSpec("main", "web", "service", ("sh",), "/", env_file=(file,))

    assert "A" not in environment(tmp_path, unit(required=False))
    with pytest.raises(Refused, match=r"cannot start main/web#1: file .*/unit-0\.env does not exist"):
        environment(tmp_path, unit(required=True))
    (tmp_path / "home").mkdir()
    (tmp_path / "home/unit-0.env").write_text("A=1")
    assert environment(tmp_path, unit(required=True))["A"] == "1"
