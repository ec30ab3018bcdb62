"""Against node-opcua with small limits, every variable arrives or is named in the status."""

import subprocess
from pathlib import Path

import pytest

from headworks.connectors.opcua.runtime.source import preview
from support.cli import site
from support.node_opcua import CERTIFICATE, node_opcua
from support.opcua import NAMESPACE
from support.opcua_reader import RUNTIME, Read, threaded_relay
from support.waiting import wait_for

PLANT = {f"{folder}.v{index}": [index] for folder in "ABCD" for index in range(120)}


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.subscription.CHECK_S", 1.0)


@pytest.mark.parametrize("hidden", [False, True])
def test_all_variables_arrive_within_the_limits(tmp_path: Path, read: Read, hidden: bool) -> None:
    with node_opcua(
        tmp_path,
        hidden=hidden,
        pageSize=100,
        maxBrowseContinuationPoints=2,
        maxNodesPerRead=40,
        maxMonitoredItemsPerCall=50,
        maxMonitoredItemsPerSubscription=100,
        publishRequests=2,
    ) as port:
        reader = read(port, "&subtree=s=Plant", every="1s")
        reader.until(lambda: len(reader.readings) == len(PLANT))
        reader.observe(10)
        assert {name: reader.values(name) for name in reader.readings} == PLANT
        assert not reader.source.warning
        assert reader.source.advice == (
            f"the server granted {25 if hidden else 40} nodes per read; 50 monitored items per call; "
            "100 items per subscription, so the stage uses 5 subscriptions"
        )
        records, _, warning = preview(reader.source, 1)
        assert (len(records), warning) == (len(PLANT), reader.source.advice)


@pytest.mark.parametrize(
    ("limits", "status"),
    [
        ({"maxMonitoredItems": 118}, "BadTooManyMonitoredItems"),
        ({"maxMonitoredItemsPerSubscription": 59, "maxSubscriptionsPerSession": 2}, "BadTooManySubscriptions"),
    ],
)
def test_variables_beyond_the_capacity_are_named(
    tmp_path: Path, read: Read, limits: dict[str, int], status: str
) -> None:
    with node_opcua(tmp_path, **limits) as port:
        reader = read(port, "&subtree=s=A", every="500ms")
        named = f"v118 ({status}), v119 ({status})"
        assert f"cannot subscribe to {named}" in preview(reader.source, 1).warning
        reader.until(lambda: len(reader.readings) == 120)
        reader.observe(3)
        assert [value for index in range(120) for value in reader.values(f"v{index}")] == [*range(118), None, None]
        assert reader.source.warning.endswith(named)


def test_a_folder_that_cannot_be_listed_is_named(tmp_path: Path, read: Read) -> None:
    with node_opcua(tmp_path, denied="C") as port:
        reader = read(port, "&subtree=s=Plant", every="1s")
        reader.until(lambda: len(reader.readings) == 360)
        expected = "cannot list the variables in /C (BadUserAccessDenied)"
        assert reader.source.warning == expected
        assert preview(reader.source, 1).warning == expected


def test_a_constant_survives_rare_keep_alives(tmp_path: Path, read: Read) -> None:
    with node_opcua(tmp_path, keepAliveCount=40) as port, threaded_relay(port) as (relay, _):
        revised, slow = read(relay.port, every="1s", level="s=A.v7"), read(port, every="15s", level="s=A.v7")
        slow.expect("level", value=7)
        revised.observe(50)
        slow.observe(1)
        assert (revised.values("level"), slow.values("level"), relay.connections) == ([7], [7], 1)
        assert "a keep-alive count of 40 instead of 5" in revised.source.advice


def test_slow_sampling_is_reported_and_is_not_mistaken_for_silence(tmp_path: Path, read: Read) -> None:
    with node_opcua(tmp_path, samplingMs=60_000) as port:
        changes, rows = read(port, count="s=Counter"), read(port, "&sample=200ms", count="s=Counter")
        changes.expect("count", quality="good")
        changes.observe(8)
        assert None not in changes.values("count") and not changes.source.warning
        assert "a sampling interval of 1m instead of 50ms for count" in changes.source.advice
        rows.until(lambda: "so rows repeat old values; set `sample=1m`" in rows.source.warning)


def test_only_a_revision_that_loses_changes_fails_a_strict_status(tmp_path: Path) -> None:
    with node_opcua(tmp_path, publishingMs=3000, queueSize=1) as port, site() as here:
        address = f"opc.tcp://127.0.0.1:{port}?namespace={NAMESPACE}&subtree=s=Moving"
        here.up(
            f"stages:\n  fast: {{from: '{address}&every=100ms', to: a}}\n"
            f"  slow: {{from: '{address}&every=3s', to: b}}\n"
        )
        harmless = "granted a queue size of 1 instead of 1,000 for Counter"
        lossy = "3s instead of 100ms and a queue size of 1 instead of 1,000 for Counter, so changes can be lost"
        assert harmless in here.hw("stage", "try", "slow").good().err
        assert lossy in here.hw("stage", "try", "fast").good().err
        wait_for(lambda: lossy in " ".join(here.hw("status").out.split()), "the warning")
        wait_for(lambda: here.hw("status", "--strict").code == 3, "the condition")
        here.hw("stop", "fast").good()
        wait_for(lambda: harmless in " ".join(here.hw("status", "--strict").good().out.split()), "the advice alone")


@pytest.mark.parametrize("is_secure", [False, True])
def test_interruptions_lose_and_repeat_no_change(tmp_path: Path, read: Read, is_secure: bool) -> None:
    options, login = "", ""
    if is_secure:
        request = "openssl req -x509 -newkey rsa:2048 -noenc -keyout c.key -out c.pem -subj /CN=client"
        request += " -addext subjectAltName=URI:urn:client -addext basicConstraints=CA:false"
        request += " -addext keyUsage=digitalSignature,nonRepudiation,keyEncipherment,dataEncipherment,keyCertSign"
        subprocess.run(request.split(), cwd=tmp_path, check=True, capture_output=True)
        options = f"&certificate={tmp_path}/c.pem&key={tmp_path}/c.key&server_certificate={tmp_path / CERTIFICATE}"
        login = "reader:secret@"
    with (
        node_opcua(tmp_path, reportsEveryChange=True, maxMonitoredItemsPerSubscription=1, channelMs=8000) as port,
        threaded_relay(port) as (relay, call),
    ):
        reader = read(relay.port, options, login, every="500ms", count="s=Counter", level="s=A.v7")
        reader.expect("level", value=7)
        for _ in range(2):
            call(relay.hold, "answers")  # these messages need Republish
            reader.observe(1.5)
            call(relay.cut)
            reader.observe(3)
            assert "cannot read" in reader.source.warning
            call(relay.restore)
            reader.until(lambda: not reader.source.warning)
            connections = relay.connections
            reader.observe(9)  # beyond a renewal of the channel
            assert relay.connections == connections
        counts = reader.values("count")
        assert counts == list(range(int(counts[0]), int(counts[-1]) + 1)) and len(counts) > 20
        assert reader.values("level") == [7]
        assert not reader.incidents and not reader.source.missed.totals
