"""Built-in and user-defined `${…}` variables: constants resolve at load time, the rest when a run starts."""

import pytest

from headworks.config.reading.variables import CHAIN_MAX, Scope, VariableError, escape, expand, parse, secrets_in


def scope(values: dict[str, str], environment: dict[str, str] | None = None) -> Scope:
    return Scope(values, {"unit": "web", "root_dir": "/srv/$$x"}, environment or {})


@pytest.mark.parametrize(
    ("text", "resolved"),
    [
        ("plain $HOME $1", "plain $HOME $1"),
        ("${feed}/${unit}", "north-feed/web"),
        ("$${site}", "$${site}"),
        ("${run_date}", "${run_date}"),
        ("${site}-${instance:-0}", "north-${instance:-0}"),
        ("${nothing:-${site}}", "north"),
        ("${empty:-full}", "full"),
        ("${empty}", ""),
        ("${env:X}", "$${not a variable}"),
        ("${env:Y:-y}", "y"),
        ("${secret:db}", "${secret:db}"),
        ("${file:notes.txt}", "${file:/etc/plant/notes.txt}"),
        ("${file:/abs}", "${file:/abs}"),
        ("${root_dir}", "/srv/$$x"),
        ("echo $$ > pid", "echo $$ > pid"),
        ("5 $$${site}", "5 $north"),
        ("5 $$${run_date}", "5 $$${run_date}"),
        ("${dollar}{x}", "$${x}"),
        ("${dollar}${dollar}${brace}x}", "$$$${x}"),
    ],
)
def test_constants_are_substituted_and_other_variables_are_kept(text: str, resolved: str) -> None:
    values = {"site": "north", "feed": "${site}-feed", "empty": "", "dollar": "$", "brace": "{"}
    assert scope(values, {"X": "${not a variable}"}).resolve(text, "/etc/plant") == resolved


def test_a_variable_cycle_is_reported_with_its_path() -> None:
    with pytest.raises(VariableError, match="a → b → c → a"):
        scope({"a": "${b}", "b": "${c}", "c": "${a}"}).resolve("${b}")


def test_an_unknown_variable_is_refused_with_its_location() -> None:
    with pytest.raises(VariableError, match="undefined variable `sight`") as caught:
        scope({"site": "north", "feed": "x ${sight}"}).resolve("${feed}")
    assert (caught.value.owner, caught.value.at) == ("feed", 2)
    assert "did you mean `site`?" in caught.value.hint


def test_expansion_depth_and_size_are_bounded() -> None:
    chain = {f"v{n}": f"${{v{n + 1}}}" for n in range(CHAIN_MAX + 1)} | {f"v{CHAIN_MAX + 1}": "end"}
    with pytest.raises(VariableError, match="are chained more than"):
        scope(chain).resolve("${v0}")
    growing = {f"v{n}": f"${{v{n + 1}}}" * 10 for n in range(20)} | {"v20": "x" * 100}
    with pytest.raises(VariableError, match="expands to more than"):
        scope(growing).resolve("${v0}")


@pytest.mark.parametrize(
    "text", ["${", "${}", "${a b}", "${secret:../x}", "${file:}", "${env:A-B}", "${a:-" * 20 + "}" * 20]
)
def test_malformed_variables_are_refused(text: str) -> None:
    with pytest.raises(VariableError):
        parse(text)


def test_a_constant_cannot_use_run_time_variables() -> None:
    assert scope({"n": "3"}).constant("${n}$$") == "3$$"
    with pytest.raises(VariableError, match="known only when a run starts"):
        scope({}).constant("${instance}")


@pytest.mark.parametrize("text", ["", "$", "$$", "a$", "${x}", "$${x}", "$a $$b $", "$$$"])
def test_an_escaped_string_round_trips(text: str) -> None:
    assert expand(escape(text), lambda ref: None) == text


def test_secrets_are_found_inside_of_defaults() -> None:
    assert secrets_in("${secret:a} ${instance:-${secret:b}} ${file:/x:-y}") == ["a", "b"]
