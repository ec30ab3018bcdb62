"""`uses_topics: false` detaches a unit from `engines.streams`."""

from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, plan
from support.config import loaded_from

UNITS = (
    "platform: p\nservices: {db: {use: postgresql}, etcd: {command: [x], uses_topics: false}, api: {command: [x]}}\n"
)


def test_a_new_broker_restarts_only_units_that_use_topics(tmp_path: Path) -> None:
    texts = (UNITS, UNITS + 'engines: {streams: "kafka://127.0.0.1:9092"}')
    old, new = (loaded_from(tmp_path, text, Checks()).spec for text in texts)
    assert [change.unit for change in plan(old, new).changes if change.step != "none"] == ["main/api"]


def test_a_data_trigger_needs_topics(tmp_path: Path) -> None:
    task = "topics: {t: {}}\ntasks: {job: {command: [x], uses_topics: false, trigger: {data: {topic: t}}}}"
    with pytest.raises(ConfigError) as error:
        loaded_from(tmp_path, UNITS + task, Checks())
    assert "need topics" in str(error.value.detail["mistakes"])
