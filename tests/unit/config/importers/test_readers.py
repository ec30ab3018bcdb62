"""The parsers of imported formats agree with other parsers, and report correct positions."""

import json
import tomllib
from configparser import Error, RawConfigParser
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from headworks.config.importers import hocon, ini, javascript, toml
from headworks.config.reading.diagnostics import Report
from headworks.config.reading.variables import expand
from headworks.config.reading.yaml_nodes import DEPTH_MAX, MappingNode, Node, ScalarNode, SequenceNode

TEXT = st.text(st.characters(codec="utf-8", exclude_categories=["Cs"]), max_size=8)
VALUES = st.recursive(
    st.one_of(TEXT, st.integers(-9999, 9999), st.booleans()),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT.filter(bool), inner, max_size=3),
    max_leaves=12,
)
TOML = """\
# key = "no key"
title = "x"
'quoted key' = [ "a", # "b" ]
  'c', [1, 2], { d = 3 } ]
long = \"\"\"
inner = 1
[table]
\"\"\"
a.b = 1
[one.two]
three = { four = 4, five = [5] }
[[many]]
name = "first"
[[many]]
name = "second"
[many.below]
key = 2021-01-01
[[many.deep]]
key = '''x = 1'''
[[many.deep]]
key = true
"""


def values(node: Node) -> Any:
    """Convert nodes to plain values."""
    if isinstance(node, MappingNode):
        return {key: values(item) for key, item in node.entries.items()}
    return [values(item) for item in node.items] if isinstance(node, SequenceNode) else node.value


def unescaped(value: Any) -> Any:
    """Undo the escaping of `${` in strings."""
    if isinstance(value, dict):
        return {key: unescaped(item) for key, item in value.items()}
    if isinstance(value, list):
        return [unescaped(item) for item in value]
    return expand(value, lambda _: None) if isinstance(value, str) else value


@given(st.dictionaries(TEXT.filter(bool), VALUES, max_size=4), st.sampled_from([None, 1]))
def test_the_json_reader_matches_standard_json(content: dict[str, Any], indent: int | None) -> None:
    report = Report()
    table = hocon.read(json.dumps(content, indent=indent, ensure_ascii=False), "x.json", report)
    assert not report.errors and table is not None
    assert values(table) == content


@given(st.text(st.sampled_from('{}[]:=,"\\$ \n#/ab.1'), max_size=30))
def test_arbitrary_text_is_parsed_or_rejected(text: str) -> None:
    """A parser reports the location of invalid input, and never raises or hangs."""
    report = Report()
    assert (hocon.read(text, "x.conf", report) is None) == bool(report.errors)
    report = Report()
    assert (toml.read(text, "x.toml", report) is None) == bool(report.errors)


@given(st.dictionaries(TEXT.filter(bool), VALUES, max_size=4), st.sampled_from([None, 1]), st.booleans())
def test_the_javascript_parser_accepts_json(content: dict[str, Any], indent: int | None, exported: bool) -> None:
    report = Report()
    text = json.dumps(content, indent=indent, ensure_ascii=not indent)
    node = javascript.read(f"module.exports = {text};" if exported else text, "x.js", report)
    assert not report.errors and node is not None
    assert unescaped(values(node)) == content


@given(
    st.text(st.sampled_from("{}[]()'`\"/*$\\,;:=+|? \na1."), max_size=30), st.sampled_from(["", "module.exports = "])
)
def test_arbitrary_javascript_is_parsed_or_rejected(text: str, before: str) -> None:
    report = Report()
    assert (javascript.read(before + text, "x.js", report) is None) == bool(report.errors)


@given(st.text(st.sampled_from("[]ab=:;# \t\n%\"'"), max_size=60))
def test_ini_is_read_as_configparser_reads_it(text: str) -> None:
    """Keys have their locations, and input that configparser refuses is reported."""
    parser, report = RawConfigParser(strict=False, inline_comment_prefixes=ini.COMMENTS), Report()
    top = ini.read(text, "x.ini", report)
    try:
        parser.read_string(text)
    except Error:
        assert report.errors
        return
    assert not report.errors
    assert values(top) == {name: dict(parser.items(name, raw=True)) for name in parser.sections()}
    lines = text.splitlines()
    for section in top.entries.values():
        assert isinstance(section, MappingNode)
        assert all(key in lines[location.line - 1].lower() for key, location in section.keys.items())


def test_excessive_nesting_is_an_error() -> None:
    report = Report()
    assert hocon.read("a : " + "[" * 100_000, "x.conf", report) is None
    assert f"deeper than {DEPTH_MAX}" in next(iter(report.errors)).message


def test_toml_is_parsed_with_correct_key_locations() -> None:
    table = toml.read(TOML, "x.toml", Report())
    assert table is not None
    expected = tomllib.loads(TOML)
    expected["many"][1]["below"]["key"] = "2021-01-01"  # dates stay as they are written
    assert values(table) == expected
    lines = TOML.splitlines()
    places = {
        "title": table.keys["title"],
        "'quoted key'": table.keys["quoted key"],
        "long": table.keys["long"],
        "a.b": _table(table, "a").keys["b"],
        "three": _table(table, "one", "two").keys["three"],
    }
    assert {key: lines[at.line - 1][at.col - 1 :].startswith(key) for key, at in places.items()} == dict.fromkeys(
        places, True
    )
    quoted, many = table.entries["quoted key"], table.entries["many"]
    assert isinstance(quoted, SequenceNode) and isinstance(many, SequenceNode)
    assert [(item.location.line, item.location.col) for item in quoted.items] == [(3, 18), (4, 3), (4, 8), (4, 16)]
    assert [item.keys["name"].line for item in many.items if isinstance(item, MappingNode)] == [13, 15]


def test_references_stay_as_they_are_written() -> None:
    table = hocon.read("a = ${x}/b ${?y}\nb = x // no\nc = a/b #no\nd = 1.5", "x.conf", Report())
    assert table is not None
    assert [item.text for item in table.entries.values() if isinstance(item, ScalarNode)] == [
        "${x}/b ${y}",
        "x",
        "a/b",
        "1.5",
    ]


def _table(table: MappingNode, *path: str) -> MappingNode:
    for name in path:
        below = table.entries[name]
        assert isinstance(below, MappingNode)
        table = below
    return table
