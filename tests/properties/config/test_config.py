"""Properties: valid configurations round-trip, and no input crashes the parser."""

import json
import tempfile
from pathlib import Path
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from headworks.config import Checks, ConfigError, RunFacts, expand_unit, load
from headworks.config.reading.diagnostics import Report
from headworks.config.reading.value_parsers import size_text
from headworks.config.reading.variables import Scope, escape, expand
from headworks.config.reading.yaml_nodes import read
from headworks.foundation.durations import duration_text
from headworks.model.specs import UnitSpec

NAMES = st.from_regex(r"[a-z][a-z0-9_-]{0,10}[a-z0-9]", fullmatch=True)
TEXTS = st.text(st.characters(exclude_categories=("Cs", "Cc"), exclude_characters="\ufffe\uffff"), max_size=30)
ENV_NAMES = st.from_regex(r"[A-Z][A-Z0-9_]{0,8}", fullmatch=True).filter(lambda name: not name.startswith("HEADWORKS_"))
SECONDS = st.integers(1, 10**7).map(lambda tenths: tenths / 10)


def written(text: str) -> str:
    """Escape a string for the file, so that each `$` is literal."""
    return escape(text)


@st.composite
def units(draw: st.DrawFn) -> tuple[dict[str, Any], dict[str, Any]]:
    """A unit as it is written, and the fields that must come out."""
    command = [draw(TEXTS.filter(bool)), *draw(st.lists(TEXTS, max_size=3))]
    env = draw(st.dictionaries(ENV_NAMES, TEXTS, max_size=3))
    grace, keep = draw(SECONDS), draw(st.integers(0, 2**40))
    nice, umask = draw(st.integers(-20, 19)), draw(st.integers(0, 0o777))
    wrote = {
        "command": [written(part) for part in command],
        "env": {name: written(text) for name, text in env.items()},
        "stop": {"grace": duration_text(grace)},
        "logs": {"keep": size_text(keep)},
        "nice": nice,
        "umask": f"{umask:03o}",
    }
    expected = {"command": tuple(command), "env": env, "grace": grace, "keep": keep, "nice": nice, "umask": umask}
    return wrote, expected


def found(spec: UnitSpec) -> dict[str, Any]:
    launch = expand_unit(spec, RunFacts(home="/h", run=f"{spec.full_name}#1", now=0.0))
    env = {name: launch.env[name] for name in spec.env if not name.startswith("HEADWORKS_")}
    return {
        "command": launch.argv, "env": env, "grace": spec.stop.grace_s, "keep": spec.logs.keep_bytes,
        "nice": spec.nice, "umask": spec.umask,
    }  # fmt: skip


@settings(max_examples=60)
@given(st.dictionaries(NAMES, units(), min_size=1, max_size=4))
def test_a_valid_configuration_round_trips(made: dict[str, tuple[dict[str, Any], dict[str, Any]]]) -> None:
    """The running unit receives exactly the values in the file, so no edit is silently ignored. JSON is
    YAML.
    """
    with tempfile.TemporaryDirectory(prefix="hw-") as folder:
        path = Path(folder, "platform.yaml")
        services = {name: wrote for name, (wrote, _) in made.items()}
        path.write_text(json.dumps({"platform": "p", "services": services}, ensure_ascii=False), encoding="utf-8")
        specs = load(path).spec.units
    assert {name: found(specs[f"main/{name}"]) for name in made} == {
        name: expected for name, (_, expected) in made.items()
    }


PIECES = st.sampled_from([
    "platform: p\n", "services:\n", "  web:\n", "    command: ", "[sh]\n", "\n", "  ", "- ", ": ", "{", "}", "[", "]",
    ",", "&a ", "*a", "!x ", "<<: ", "'", '"', "|\n", ">\n", "#", "\t", "? ", "---\n", "...\n", "%YAML 1.2\n", "null",
    "${", "${x}", "$", "vars: ", "class: ", "include: ", "0", "1.5", "\x00", "\ufeff", "\u2028", "é",
])  # fmt: skip


@settings(max_examples=300)
@given(st.one_of(st.lists(PIECES, max_size=40).map("".join), st.text(max_size=60)))
def test_no_text_crashes_the_reader(text: str) -> None:
    report = Report()
    read(text, "f.yaml", report)
    for mistake in report.errors:
        assert mistake.line >= 1 and mistake.col >= 1 and mistake.message and mistake.render()


WORDS = [
    "web", "ready", "always", "5s", "64MiB", "${x}", "${run_date}", "manual", "TERM", "UTC", "/x/../..",
    "\x7f", "\0",
]  # fmt: skip
KEYS = [
    "command", "env", "vars", "x", "web", "class", "trigger", "after", "cron", "every", "ready", "alive", "notify",
    "log", "http", "exec", "health", "restart", "policy", "backoff", "intensity", "stop", "grace", "limits", "nofile",
    "listen", "cpus", "umask", "depends_on", "zone", "logs",
]  # fmt: skip
SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-5, 10**6),
    st.floats(allow_nan=False),
    st.sampled_from([*WORDS, "* * * * *", "1 in 1s"]),
)
VALUES: st.SearchStrategy[Any] = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(KEYS), inner, max_size=4),
    max_leaves=12,
)
TOPS = st.sampled_from(
    ["platform", "services", "tasks", "classes", "vars", "zone", "engines", "version", "app", "colour"]
)


@settings(max_examples=400)
@given(st.dictionaries(TOPS, VALUES, max_size=5))
def test_no_document_crashes_the_checks(document: dict[str, Any]) -> None:
    """Any document yields either a configuration or validation errors."""
    with tempfile.TemporaryDirectory(prefix="hw-") as folder:
        path = Path(folder, "platform.yaml")
        path.write_text(json.dumps({"platform": "p", **document}), encoding="utf-8")
        try:
            load(path, checks=Checks(machine=True, home=folder))
        except ConfigError as error:
            assert error.errors and error.render()


@given(st.text())
def test_an_escaped_string_round_trips(text: str) -> None:
    assert expand(escape(text), lambda ref: None) == text


@given(st.lists(st.text("${}a", max_size=4), max_size=4))
def test_concatenated_strings_keep_their_meaning(values: list[str]) -> None:
    """The `$` of one variable may end up before the `{` of the next, or before a later substitution."""
    scope = Scope({f"v{at}": escape(value) for at, value in enumerate(values)}, {}, {})
    resolved = scope.resolve("".join(f"${{v{at}}}" for at in range(len(values))) + "${run}")
    assert expand(resolved, lambda ref: ref.name) == "".join(values) + "run"
