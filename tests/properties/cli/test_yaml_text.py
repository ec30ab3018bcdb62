"""YAML output reads back unchanged, with our reader and with PyYAML's."""

from typing import Any

import yaml
from hypothesis import given
from hypothesis import strategies as st

from headworks.config.reading.diagnostics import Report
from headworks.config.reading.yaml_nodes import MappingNode, Node, SequenceNode, read
from headworks.config.yaml_writing import Inline, yaml_lines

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
    "09",
    "\xa0",
    "0o17",
    "“a”",
    "a\n\n",
    " a\nb",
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
SCALARS = st.one_of(TEXTS, st.none(), st.booleans(), st.integers(), st.floats(allow_nan=False))
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.one_of(st.lists(inner, max_size=4), st.dictionaries(TEXTS, inner, max_size=4)),
    max_leaves=12,
)


def value_of(node: Node) -> Any:
    if isinstance(node, MappingNode):
        return {key: value_of(value) for key, value in node.entries.items()}
    return list(map(value_of, node.items)) if isinstance(node, SequenceNode) else node.value


def assert_reads_back(document: Any, expected: Any) -> None:
    text = "\n".join([*yaml_lines(document), ""])
    report = Report()
    node = read(text, "output", report)
    assert node is not None and not report.errors, text
    assert value_of(node) == expected
    assert yaml.safe_load(text) == expected


@given(st.dictionaries(TEXTS, VALUES, max_size=5))
def test_yaml_output_reads_back_unchanged(answer: dict[str, Any]) -> None:
    assert_reads_back(answer, answer)
    assert_reads_back(Inline(answer), answer)


def test_odd_strings_and_repeated_objects_read_back_unchanged() -> None:
    odd = {text: text for text in ODD}
    assert_reads_back({"first": odd, "again": odd}, {"first": odd, "again": odd})


def test_an_undecodable_file_name_is_escaped() -> None:
    assert yaml_lines({"file": "gr\udcf6\udcdfe"}) == [r"file: gr\udcf6\udcdfe"]
