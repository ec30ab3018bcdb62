"""What a plugin may return and raise. With pip and a real stage: tests/system/releases/test_plugins.py."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks import plugins
from headworks.errors import Refused, Unavailable
from headworks.home import Layout
from headworks.stage.plugin import PluginTransform
from headworks.streams.log.record_batch import Record

CODE = """
import gzip
def answer(record, long_name=""):
    return eval(record.value)
"""


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    about = tmp_path / Layout.PLUGINS / "answers/answers-1.dist-info"
    about.mkdir(parents=True)
    (about / "METADATA").write_text("Name: answers\nVersion: 1\n")
    (about / "entry_points.txt").write_text("[headworks.transforms]\nanswer = answers:answer\n")
    (about.parent / "answers.py").write_text(CODE)
    monkeypatch.setattr(sys, "path", [*sys.path])
    yield str(tmp_path)
    sys.modules.pop("answers", None)


def given(code: str) -> Record:
    return Record(b"key", code.encode(), (("site", b"north"),), 5000)


def test_attributes_omitted_by_a_plugin_are_preserved(home: str) -> None:
    answers = ["None", "{'value': b'\\xff'}", "[{'key': None, 'value': long_name, 'time': 1.5, 'headers': {}}]"]
    result = PluginTransform(home, "answer", {"long-name": "text"}).apply("t", 0, [*map(given, answers)])
    assert result.records == [given("")._replace(value=b"\xff"), Record(None, b"text", (), 1500)] and not result.failed


def test_a_result_with_its_own_headers_inherits_the_validity_of_its_input(home: str) -> None:
    marks = (("hw-historical", b"1"), ("hw-invalid", b'["value"]'), ("hw-types", b'{"value":"float64"}'))
    record = given("{'value': {'u': 0}, 'headers': {}}")._replace(headers=marks)
    (result,) = PluginTransform(home, "answer", {}).apply("t", 0, [record]).records
    assert dict(result.headers) == {"hw-historical": b"1", "hw-quality": b"bad"}


@pytest.mark.parametrize(
    "code", ["1 / 0", "gzip.decompress(b'no gzip')", "'text'", "5", "{'level': 1}", "[{'value': 1}, {'value': gzip}]"]
)
def test_a_bad_record_or_result_is_dead_lettered(home: str, code: str) -> None:
    result = PluginTransform(home, "answer", {}).apply("t", 0, [given(code), given("{'value': 2}")])
    assert [record.value for record in result.records] == [b"2"] and list(result.failed) == [0]


def test_the_results_of_a_plugin_inherit_bad_quality(home: str) -> None:
    bad = given("{'value': {'watts': 0}, 'headers': {}}")._replace(headers=(("hw-quality", b"bad"),))
    results = PluginTransform(home, "answer", {}).apply("t", 0, [bad, bad._replace(headers=())]).records
    assert [result.headers for result in results] == [bad.headers, ()]


def test_an_os_error_in_a_plugin_is_retryable(home: str) -> None:
    with pytest.raises(Unavailable, match="is temporarily unavailable: FileNotFoundError"):
        PluginTransform(home, "answer", {}).apply("t", 0, [given(f"open('{home}/none')")])


def test_wrong_options_fail_before_the_first_record(home: str) -> None:
    with pytest.raises(Refused, match="unexpected keyword argument 'scale'"):
        PluginTransform(home, "answer", {"scale": "1"})


def test_the_digest_follows_the_content_of_the_package(home: str) -> None:
    plugin = plugins.find(home, "answer")
    (plugin.folder / "answers-1.dist-info/RECORD").write_text("answers.py,,\n")
    before = plugins.digest_of(plugin)
    assert plugins.digest_of(plugin) == before
    (plugin.folder / "answers.py").write_text(CODE.replace("eval", "repr"))
    assert plugins.digest_of(plugin) != before


def test_a_copy_of_the_module_elsewhere_is_not_used(home: str) -> None:
    Path(home, "answers.py").write_text("def answer(record): return None")
    sys.path.insert(0, home)  # as the working directory of a stage
    assert PluginTransform(home, "answer", {}).apply("t", 0, [given("{'value': 2}")]).records


def test_a_compiled_function_needs_no_signature(home: str) -> None:
    (plugins.find(home, "answer").folder / "answers.py").write_text("answer = max")
    PluginTransform(home, "answer", {})


def test_an_async_function_is_refused(home: str) -> None:
    (plugins.find(home, "answer").folder / "answers.py").write_text("async def answer(record): pass")
    with pytest.raises(Refused, match="async"):
        PluginTransform(home, "answer", {})


@pytest.mark.parametrize("requirement", ["Tank_Plugins[x]>=1", "./tank", "https://example.org/tank_plugins.whl"])
def test_a_dependency_is_not_mistaken_for_the_plugin_package(tmp_path: Path, requirement: str) -> None:
    for name, needs in (("answers", ""), ("tank_plugins", "Requires-Dist: answers @ file:///answers\n")):
        (about := tmp_path / f"{name}-1.dist-info").mkdir()
        (about / "METADATA").write_text(f"Name: {name}\nVersion: 1\n{needs}")
        (about / "direct_url.json").write_text("{}")
        (about / "REQUESTED").touch()  # as uv does
    assert plugins.asked_for(tmp_path, requirement) == "tank-plugins"
