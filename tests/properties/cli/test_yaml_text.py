"""YAML output matches PyYAML's byte for byte, at a fraction of the cost."""

from typing import Any

import yaml
from hypothesis import given
from hypothesis import strategies as st

from headworks.cli.yaml_text import yaml_lines
from support.effort import calls_of

# Words that YAML reads as something else, and letters of which such words and folded lines are made.
ODD = (
    "yes",
    "NO",
    "null",
    "~",
    "=",
    "<<",
    "2026-01-01",
    "1e3",
    "0x1f",
    "12:30",
    "a: b",
    "a #b",
    "",
    "y",
    "- a",
    "main/a#1",
)
TEXTS = st.one_of(
    st.sampled_from(ODD),
    st.text(max_size=20),
    st.text(alphabet="aZ_/ .:-#'\"1é\n?&*!|>%@`,[]{}=~<", max_size=30),
    st.text(alphabet="ab1 :#.-", max_size=150),
)
SCALARS = st.one_of(TEXTS, st.none(), st.booleans(), st.integers(), st.floats())
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.one_of(st.lists(inner, max_size=4), st.dictionaries(TEXTS, inner, max_size=4)),
    max_leaves=12,
)


def _by_pyyaml(answer: dict[str, Any]) -> list[str]:
    return str(yaml.safe_dump(answer, sort_keys=False, allow_unicode=True)).rstrip("\n").split("\n")


@given(st.dictionaries(TEXTS, VALUES, max_size=5))
def test_yaml_output_matches_pyyaml(answer: dict[str, Any]) -> None:
    assert yaml_lines(answer) == _by_pyyaml(answer)


def test_a_large_response_is_formatted_much_faster_than_by_pyyaml() -> None:
    def unit(number: int) -> dict[str, Any]:
        return {
            "name": f"u{number}",
            "command": ["sleep", "infinity"],
            "ready": {"alive_s": 1.0, "fd": None},
            "at": "0 6 * * *",
        }

    answer = {"units": {f"main/u{number}": unit(number) for number in range(200)}}
    assert 8 * calls_of(lambda: yaml_lines(answer)) < calls_of(lambda: _by_pyyaml(answer))
