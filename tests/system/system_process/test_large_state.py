"""The system process survives many files, instances and topics, and large requests."""

import json
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.model.scheduling.triggers import File
from headworks.model.specs import PlatformSpec, TopicSchema, TopicSpec
from support.platform import Platform, running, task
from support.waiting import wait_for

FOLDERS, FILES = 5, 520
ENTRY_BYTES_MAX = REQUEST_ARGS_BYTES_MAX = 256 * 1024


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as instance:
        yield instance


@pytest.fixture(autouse=True)
def _same_process(platform: Platform) -> Iterator[None]:
    pid = platform.system_pid()
    yield
    assert platform.system_pid() == pid, "the system process died"


def test_each_of_many_files_is_in_exactly_one_run(platform: Platform, tmp_path: Path) -> None:
    diary = platform.home / "diary"
    folders = [tmp_path / f"{number}-{'long-' * 20}" for number in range(FOLDERS)]
    for folder in folders:
        folder.mkdir()
        for number in range(FILES):
            (folder / f"{'measurement_export_acme-industries_line-7_' * 2}{number}.csv").write_text("a")
    triggers = tuple(File(f"{tmp_path}/", f"{folder.name}/*.csv", stable_s=0.5, mode="coalesce") for folder in folders)
    script = f'cat "$HEADWORKS_RECORDS" >> {diary}'
    platform.apply(task("load", ["/bin/sh", "-c", script], triggers=triggers))
    wait_for(lambda: diary.exists() and len(diary.read_text().splitlines()) >= FOLDERS * FILES, "all files to be done")
    paths = Counter(json.dumps(json.loads(line)) for line in diary.read_text().splitlines())
    assert set(paths.values()) == {1} and len(paths) == FOLDERS * FILES


def test_one_request_can_target_thousands_of_instances(platform: Platform) -> None:
    name = "nightly-import-of-all-customers-of-the-northern-regions-2026"
    platform.apply(task(name, ["/bin/true"], instances=1900))
    held = platform.ask("hold", name)
    assert (held["status"], len(held["targets"])) == ("done", 1900)
    assert held["result"].endswith("; and 1800 more")
    kept = platform.get(f"/v1/store/request/{held['id']}")
    assert len(kept) > ENTRY_BYTES_MAX and json.loads(kept)["targets"] == held["targets"]


def test_the_request_payload_is_limited(platform: Platform) -> None:
    platform.apply(task("report", ["/bin/true"]))
    ask = {"verb": "run", "targets": ["report"], "args": {"text": "x" * REQUEST_ARGS_BYTES_MAX}}
    status, answer = platform.call("POST", "/v1/requests", ask)
    assert (status, answer["code"]) == (400, "too_large")
    assert str(REQUEST_ARGS_BYTES_MAX) in answer["hint"]
    ask["args"] = {"text": "x" * (REQUEST_ARGS_BYTES_MAX - 20)}
    assert platform.call("POST", "/v1/requests", ask)[0] == 202


def test_topics_may_have_long_schemas(platform: Platform) -> None:
    schema = TopicSchema(json.dumps({"type": "object", "description": "x" * 27_000}))
    topics = {f"t{number}": TopicSpec(f"t{number}", schema=schema) for number in range(14)}
    spec = PlatformSpec("test", {}, root=str(platform.home), topics=topics, engines={"streams": "embedded"})
    status, answer = platform.call("PUT", "/v1/config", {"spec": spec})
    assert status == 200, answer
    assert len(platform.get("/v1/config")["spec"]["topics"]) == 14
