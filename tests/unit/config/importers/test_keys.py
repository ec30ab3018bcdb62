"""Every documented key of an imported format is either mapped or reported, and the reference agrees."""

from pathlib import Path

import pytest

from headworks.config import explain
from headworks.config.importers import convert
from headworks.config.importers.formats import FORMATS
from headworks.config.importers.page import PAGE_FILE, page
from support.docs import ROOT, Block
from support.importers import HOW_TO, converted, without_comments

KEYS = {one.name: one.keys for one in FORMATS}
SAMPLES = {"Copo": "copo.toml", "murmur": "model.conf"}
FILES = {  # in every_key/
    "supervisord": "supervisord.conf",
    "PM2": "ecosystem.config.js",
    "Procfile": "Procfile",
    "process-compose": "process-compose.yaml",
}
NOT_IN_THE_SAMPLE = {
    "processes.internal_name",  # Copo sets it itself
}


@pytest.mark.parametrize("name", SAMPLES)
def test_each_documented_key_is_mapped_or_listed(name: str, tmp_path: Path) -> None:
    sample = converted(SAMPLES[name], tmp_path)
    listed = {remark.key for remark in sample.remarks}
    assert sample.taken == {key.path for key in KEYS[name] if key.becomes}
    # A later key with the same value in a process and its class is reported once, for the class.
    missing = {key.path for key in KEYS[name] if not key.becomes} - listed - NOT_IN_THE_SAMPLE
    assert missing == set()


@pytest.mark.parametrize("name", FILES)
def test_each_documented_key_of_a_long_format_is_mapped_or_listed(name: str) -> None:
    sample = convert(Path(__file__).parent / "every_key" / FILES[name], environment="production")
    mapped = {key.path for key in KEYS[name] if key.becomes}
    listed = {remark.key for remark in sample.remarks}
    assert mapped - sample.taken == set()
    assert {key.path for key in KEYS[name]} - mapped - listed == set()
    assert [remark for remark in sample.remarks if "not a documented" in remark.text] == []


@pytest.mark.parametrize("key", [key for keys in KEYS.values() for key in keys], ids=lambda key: key.path)
def test_mapped_keys_exist_and_dropped_keys_are_explained(key: object) -> None:
    becomes, remark = getattr(key, "becomes"), getattr(key, "remark")  # noqa: B009
    assert explain(becomes) if becomes else remark


@pytest.mark.parametrize("block", [block for block in HOW_TO if block.word("imported")], ids=lambda b: b.line)
def test_the_guide_matches_the_import_output(block: Block, tmp_path: Path) -> None:
    name = block.word("imported")
    hint = "write it again: PYTHONPATH=tests python -m support.importers"
    assert without_comments(converted(name, tmp_path).text) == block.text, hint


def test_the_key_reference_matches_the_table() -> None:
    hint = "write it again: python -m headworks.config.importers.page ."
    assert (ROOT / PAGE_FILE).read_text(encoding="utf-8") == page(), hint
