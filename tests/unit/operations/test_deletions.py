"""The amounts that a change would delete from a home, and the consent that it then needs."""

import os
import time
from copy import copy
from pathlib import Path

import pytest

from headworks.config import load
from headworks.config.differences.compare import changed_settings
from headworks.config.differences.risks import with_amounts
from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.host.offsite_status import BackupStatus, write_status
from headworks.model.changes import SettingChange, unconfirmed
from headworks.operations.consent import Consent
from headworks.operations.deletions import measure_deletions
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support.archive_directory import Archive, ago
from support.config import loaded_from

TOPIC = "topics: {t: {%s}}"
TARGET = "topics: {t: {}}\nstages: {s: {from: t, to: '%s'}}"
LOGS = "services: {web: {command: [sleep, '9'], logs: {keep: %s}}}"


def amounts(directory: Path, old: str, new: str, *, is_local: bool = True) -> list[str]:
    specs = []
    for text in (old, new):
        (directory / "platform.yaml").write_text(f"platform: p\n{text}")
        specs.append(load(directory).spec)
    settings = changed_settings(*specs, Redactor(()))
    assert any(setting.risk == "data" for setting in settings)
    deletions = measure_deletions(directory, *specs, settings, is_local=is_local)
    return [deletion.warning.rpartition(": ")[2] for deletion in deletions]


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        ("retention: 40d", []),
        ("retention: 15d", ["16 days, 200 kB"]),
        ("retention: {time: 15d, strict: true}", ["16 days, 200 kB"] * 2),
        ("retention: {size: 1GB}", []),
        ("retention: {size: 250kB}", ["31 days, 50.2 kB"]),
        ("compact: true", ["up to 300 kB"]),
    ],
)
def test_the_records_of_a_topic_are_measured(tmp_path: Path, new: str, expected: list[str]) -> None:
    now_ms = round(time.time() * 1000)
    with Log.open(tmp_path) as log:
        log.create("t")
        for days in (30, 20, 1):
            log.partition("t").write([Record(b"k", os.urandom(100_000), (), now_ms - days * 86_400_000)], now_ms=now_ms)
            log.partition("t").roll()
        log.flush()
    assert amounts(tmp_path, TOPIC % "retention: forever", TOPIC % new) == expected


def test_records_from_an_unset_clock_are_not_old(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.create("t")
        log.partition("t").write([Record(b"k", b"v", (), 5)], now_ms=round(time.time() * 1000))
        log.flush()
    assert amounts(tmp_path, TOPIC % "retention: forever", TOPIC % "retention: 1d") == []


@pytest.mark.parametrize("old", ["parquet:a/?retention=730d", "parquet:a/", "parquet:elsewhere/"])
def test_only_the_expiring_files_of_an_archive_count(tmp_path: Path, old: str) -> None:
    def deleted(retention: str) -> list[str]:
        new = TARGET % f"parquet:a/?retention={retention}"
        return [amount.partition(",")[0] for amount in amounts(tmp_path, TARGET % old, new)]

    assert deleted("73d") == []
    archive = Archive(tmp_path / "a")
    archive.write(ago(101), ago(100))
    archive.fill(80, 5)
    assert (deleted("365d"), deleted("73d")) == ([], ["3 days"])


@pytest.mark.parametrize(
    ("old", "new", "is_local", "expected"),
    [
        ("sqlite:a?table=t", "sqlite:a?table=t&retention=9d", True, ["an unknown amount"]),
        ("sqlite:a?table=t", "sqlite:a?table=new&retention=9d", True, []),
        ("parquet:a/", "parquet:a/?retention=9d", False, ["an unknown amount"]),
    ],
)
def test_an_existing_target_that_cannot_be_measured_counts(
    tmp_path: Path, old: str, new: str, is_local: bool, expected: list[str]
) -> None:
    assert amounts(tmp_path, TARGET % old, TARGET % new, is_local=is_local) == expected


def test_a_new_archive_is_a_risk_only_if_it_finds_old_files(tmp_path: Path) -> None:
    def risks(text: str) -> list[str]:
        old, new = (loaded_from(tmp_path, f"platform: p\n{body}").spec for body in (TOPIC % "", text))
        settings = changed_settings(old, new, Redactor(()))
        return [
            item.key for item in with_amounts(settings, measure_deletions(tmp_path, old, new, settings)) if item.risk
        ]

    assert risks(TOPIC % "history: 30d") == risks(TARGET % "parquet:a/?retention=30d") == []
    assert risks(TARGET % "sqlite:a?table=t&retention=30d") == ["stages.s.to"]
    both = "topics: {t: {}}\nstages: {s: {from: t, to: ['parquet:a/', 'sqlite:a?table=t&retention=30d']}}"
    assert risks(both) == ["stages.s.to"]
    Archive(tmp_path / "a").fill(80, 5)
    assert risks(TARGET % "parquet:a/?retention=30d") == ["stages.s.to"]


def test_logs_count_beyond_their_new_limit(tmp_path: Path) -> None:
    (instance := tmp_path / "runtime/units/main/web/0").mkdir(parents=True)
    (instance / f"{0:020}.log").write_bytes(bytes(3_000_000))
    assert [amounts(tmp_path, LOGS % "9MB", LOGS % keep) for keep in ("4MB", "2MB")] == [[], ["1.0 MB"]]


def test_backups_count_once_there_is_one(tmp_path: Path) -> None:
    old, new = (f"backup: {{to: /mnt/backups, keep_for: {days}d}}" for days in (90, 9))
    assert amounts(tmp_path, old, new) == []
    (tmp_path / "runtime").mkdir()
    write_status(tmp_path, BackupStatus(last_at=time.time()))
    assert amounts(tmp_path, old, new) == ["an unknown amount"]


@pytest.mark.parametrize(
    ("consent", "expected"),
    [
        (Consent(), [False]),
        (Consent(ask=lambda _: False), [False]),
        (Consent(ask=lambda _: True), [False, True]),
        (Consent(is_given=True), [True]),
    ],
)
def test_a_refused_request_is_repeated_only_with_consent(consent: Consent, expected: list[bool]) -> None:
    consent = copy(consent)  # it remembers the answer
    sent = list[bool]()

    def request(is_allowed: bool) -> None:
        sent.append(is_allowed)
        if not is_allowed:
            raise unconfirmed([SettingChange("topics.t.retention", "30d", "1d")])

    if expected[-1]:
        consent.send(request)
    else:
        with pytest.raises(Refused, match="30d → 1d"):
            consent.send(request)
    assert sent == expected


@pytest.mark.parametrize("new", ["topics: {readings: {}}", "topics: {reading: {history: 730d}}"])
def test_ending_the_history_of_a_topic_in_use_needs_confirmation(tmp_path: Path, new: str) -> None:
    old, writer = "topics: {readings: {history: 730d}}", "\nstages: {s: {from: 'mqtt://hub/#', to: readings}}"
    assert amounts(tmp_path, old + writer, new + writer) == []
    with Log.open(tmp_path) as log:
        log.create("readings")
        log.partition("readings").write([Record(b"k", os.urandom(100_000), (), 5)], now_ms=5)
        log.flush()
    assert amounts(tmp_path, old + writer, new + writer) == ["up to 100 kB"]


@pytest.mark.parametrize(
    "new",
    [
        "stages: {z: {from: t, to: 'parquet:z/'}}",
        "stages: {s: {from: u, to: 'parquet:a/'}}",
        "stages: {s: {from: t, to: 'parquet:b/'}}",
        "",
    ],
)
def test_detaching_archived_files_from_a_history_needs_confirmation(tmp_path: Path, new: str) -> None:
    topics = "topics: {t: {}, u: {}}\n"
    old = "stages: {s: {from: t, to: 'parquet:a/'}, z: {from: t, to: 'parquet:z/'}}"
    assert amounts(tmp_path, topics + old, topics + new) == []
    Archive(tmp_path / "a").write(ago(101), ago(100))
    assert [amount.partition(",")[0] for amount in amounts(tmp_path, topics + old, topics + new)] == ["2 days"]
