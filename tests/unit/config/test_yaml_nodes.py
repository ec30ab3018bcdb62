"""The YAML reader: scalar types, node positions, and rejected input."""

import pytest

from headworks.config.reading.diagnostics import Report
from headworks.config.reading.yaml_nodes import (
    DEPTH_MAX,
    MappingNode,
    Node,
    ScalarNode,
    SequenceNode,
    core_value,
    plain,
    read,
)


def tree(text: str | bytes) -> tuple[Node | None, list[str]]:
    report = Report()
    node = read(text, "f.yaml", report)
    return node, [f"{mistake.line}:{mistake.col} {mistake.message}" for mistake in report.errors]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("no", "no"), ("on", "on"), ("yes", "yes"), ("22:22", "22:22"), ("1_000", "1_000"), ("0b1", "0b1"),
        ("2026-01-01", "2026-01-01"), ("=", "="), ("true", True), ("False", False), ("null", None), ("~", None),
        ("", None), ("012", 12), ("0o14", 12), ("0xff", 255), ("-3", -3), ("1.10", 1.1), ("1e3", 1000.0), (".5", 0.5),
        ("1.2.3", "1.2.3"),
        (".inf", float("inf")), ("-", "-"), ("nullable", "nullable"), ("+", "+"), ("1 000", "1 000"),
    ],
)  # fmt: skip
def test_plain_scalars_follow_yaml_1_2(text: str, value: object) -> None:
    assert core_value(text) == value
    assert type(core_value(text)) is type(value)


def test_surrogate_pairs_are_decoded() -> None:
    node, mistakes = tree('{"a": "\\ud83d\\udea8 full", "b": "\\u00fc", "c": "\\\\ud83d"}')
    assert node is not None and not mistakes
    assert plain(node) == {"a": "🚨 full", "b": "ü", "c": "\\ud83d"}
    assert tree('{"a": "\\ud83d full"}')[1] != []  # a lone surrogate


def test_quoted_scalars_are_strings() -> None:
    node, mistakes = tree("[\"no\", '12', 'true', \"\"]")
    assert isinstance(node, SequenceNode) and not mistakes
    assert [item.value for item in node.items if isinstance(item, ScalarNode)] == ["no", "12", "true", ""]


def test_a_scalar_keeps_its_text_beside_its_value() -> None:
    node, _ = tree("v: 1.10")
    assert node is not None
    actual = plain(node)["v"]
    assert (actual, actual.value) == ("1.10", 1.1)


def test_every_node_and_key_has_a_location() -> None:
    node, _ = tree("a: 1\nb:\n  - x\n  - {c: y}\n")
    assert isinstance(node, MappingNode)
    items = node.get("b")
    assert isinstance(items, SequenceNode) and isinstance(items.items[1], MappingNode)
    inner = items.items[1]
    assert (node.keys["b"].line, node.keys["b"].col) == (2, 1)
    assert (items.items[0].location.line, items.items[0].location.col) == (3, 5)
    assert (inner.keys["c"].line, inner.keys["c"].col) == (4, 6)
    assert (inner.entries["c"].location.line, inner.entries["c"].location.col) == (4, 9)


def test_an_anchor_gives_equal_values() -> None:
    node, mistakes = tree("a: &x {k: [1]}\nb: *x\n")
    assert node is not None and not mistakes
    assert plain(node)["a"] == plain(node)["b"] == {"k": ["1"]}


@pytest.mark.parametrize(
    "text", ["[" * 5000, "{a: " * 5000, "- " * 5000, "a: &a [x]\n" + "b: &b [*a]\n" * 3 + "? [1]\n: 2"]
)
def test_deep_nesting_and_complex_keys_are_errors(text: str) -> None:
    _, mistakes = tree(text)
    assert mistakes


def test_the_depth_limit_applies_through_aliases() -> None:
    rows = ["a0: &a0 [x]", *(f"a{n}: &a{n} [*a{n - 1}]" for n in range(1, DEPTH_MAX + 5))]
    _, mistakes = tree("\n".join(rows))
    assert [message for message in mistakes if "nested deeper" in message]


def test_undecodable_bytes_are_located() -> None:
    assert tree(b"a: 1\nb: \xff\n") == (None, ["2:1 this line is not valid UTF-8"])
    assert tree(b"a: 1\nb: x\x01y\n")[1] == ["2:5 unexpected control character"]


def test_a_byte_order_mark_is_no_part_of_the_first_key() -> None:
    node, mistakes = tree(b"\xef\xbb\xbfa: 1")
    assert isinstance(node, MappingNode) and list(node.entries) == ["a"] and not mistakes
