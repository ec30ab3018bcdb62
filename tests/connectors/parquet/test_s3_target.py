"""The S3 target against SeaweedFS, through a proxy that interrupts a commit at each request."""

import http.client
import itertools
import os
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from obstore.store import S3Store

from headworks.connector_api.registry import parse_address
from headworks.connectors.parquet.runtime import maintenance, s3_storage
from headworks.connectors.parquet.runtime.bucket import Bucket
from headworks.errors import Conflict, Refused, Unavailable
from headworks.history.coverage import Gap
from headworks.history.files import file_index
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.last_states import read_last_states
from headworks.history.files.recorded_gaps import RecordedGaps
from headworks.history.inferred_gaps import ArchiveGaps
from headworks.history.snapshot import ArchiveSnapshot
from headworks.home import Layout
from headworks.model.stage.positions import Position
from headworks.stage.interface import move_position
from headworks.streams.client.connect import connect
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from headworks.system.cleanup.query_cache import UNUSED_S, expire_query_cache
from support import seaweedfs
from support.broker_server import running
from support.ports import free_port
from support.routes import target_at
from support.scripted_server import Seen, response, scripted


class Forwarder(BaseHTTPRequestHandler):
    """Drops the response when `remaining` reaches 0. With `lenient`, it reports failed conditions as successes."""

    server: Any

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if refusal := self.server.refuse(self):
            self.wfile.write(refusal)
            return
        with closing(http.client.HTTPConnection(self.server.upstream)) as upstream:
            upstream.request(self.command, self.path, body, dict(self.headers))
            response = upstream.getresponse()
            content = response.read()
        self.server.remaining -= 1
        if self.server.remaining:
            self.send_response_only(200 if self.server.lenient and response.status == 412 else response.status)
            for name, value in ({"etag": '"0"'} | {key.lower(): text for key, text in response.getheaders()}).items():
                if name != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

    do_GET = do_PUT = do_HEAD = do_DELETE = forward


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with seaweedfs.running() as url:
        yield url


@pytest.fixture
def proxy(endpoint: str) -> Iterator[Any]:
    with HTTPServer(("127.0.0.1", 0), Forwarder) as server:
        server.upstream, server.remaining, server.lenient = endpoint.removeprefix("http://"), -1, False
        server.refuse = lambda _: None
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def deliver(endpoint: str, prefix: str, count: int, login: str = seaweedfs.LOGIN) -> None:
    """Resume, and write the numbers below `count` on alternating dates. Closing retries a failed write."""
    address, stopping = f"parquet:s3://{login}@lake/{prefix}?endpoint={endpoint}&partition=date", threading.Event()
    stopping.set()
    with closing(target_at(address, "main.copy.to.lake", stopping=stopping)) as target:
        start = target.open("raw", [0]).get(0, Position(0)).offset
        records = [Record(None, b'{"n":%d}' % number, (), number % 2 * DAY_MS) for number in range(start, count)]
        target.write(records, {0: Position(count)})
        target.flush()


def test_any_lost_response_leaves_each_record_once(endpoint: str, proxy: Any) -> None:
    for step in itertools.count(1):
        proxy.remaining, prefix = step, f"step{step}"
        with suppress(Unavailable):
            deliver(proxy.url, prefix, 4)
        deliver(endpoint, prefix, 7)
        assert seaweedfs.numbers(endpoint, prefix) == list(range(7))
        assert not seaweedfs.names(endpoint, f"{prefix}/_headworks/copy/staged")
        if proxy.remaining > 0:
            break
    assert step > 15 and seaweedfs.numbers(endpoint, f"{prefix}/date=1970-01-02") == [1, 3, 5]


@pytest.mark.parametrize(("suffix", "expected"), [("last", [0, 1, 2]), ("parquet", [2])])
def test_the_position_survives_expired_objects(endpoint: str, suffix: str, expected: list[int]) -> None:
    prefix = f"Köln {suffix}"
    deliver(endpoint, prefix, 2)
    for name in seaweedfs.names(endpoint, prefix):
        if name.endswith(suffix):
            seaweedfs.client(endpoint).delete_object(Bucket="lake", Key=name)
    deliver(endpoint, prefix, 3)
    assert seaweedfs.numbers(endpoint, prefix) == expected


def test_a_store_that_ignores_conditions_is_rejected(proxy: Any) -> None:
    proxy.lenient = True
    with pytest.raises(Conflict, match="conditional writes"):
        deliver(proxy.url, "lenient", 1)


def test_only_the_address_is_used(endpoint: str, proxy: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    variables = {"ACCESS_KEY_ID": seaweedfs.KEY, "SECRET_ACCESS_KEY": seaweedfs.SECRET, "SESSION_TOKEN": "other"}
    variables |= dict.fromkeys(("ENDPOINT_URL", "ENDPOINT_URL_S3", "METADATA_ENDPOINT"), proxy.url)
    for name, value in variables.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    deliver(endpoint, "own", 1)
    with pytest.raises(Unavailable, match=r"^cannot access s3://lake/own to write \S+: SignatureDoesNotMatch: The"):
        deliver(endpoint, "own", 2, "writer:wrong")
    assert proxy.remaining == -1


def error(status: int, code: str, message: str = "") -> bytes:
    return response(
        f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode(), status, Connection="close"
    )


def test_a_store_that_needs_unquoted_etags_and_checksums(endpoint: str, proxy: Any) -> None:
    """Ceph, and AWS with a default Object Lock retention. Two requests are throttled."""
    numbers = itertools.count()

    def refuse(request: Any) -> bytes | None:
        if next(numbers) in (3, 20):
            return error(503, "SlowDown")
        if int(request.headers.get("Content-Length", 0)) and "x-amz-checksum-sha256" not in request.headers:
            return error(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object")
        return error(412, "PreconditionFailed") if '"' in request.headers.get("If-Match", "") else None

    proxy.refuse = refuse
    for count in (2, 4):
        deliver(proxy.url, "ceph", count)
    assert seaweedfs.numbers(endpoint, "ceph") == [0, 1, 2, 3]


def test_a_denial_names_the_operation_and_the_key() -> None:
    with scripted(lambda _: error(403, "AccessDenied", "no policy allows t0ken")) as (url, requests):
        bucket = Bucket(parse_address(f"s3://k:s@lake/a?endpoint={url}&session_token=t0ken"))
        with pytest.raises(Unavailable, match=r"to read b/last: AccessDenied: no policy allows \*+ .*s3:ListBucket"):
            bucket.read("b/last")
    assert [request.headers["x-amz-security-token"] for request in requests] == ["t0ken"]


def test_the_credential_chain_on_request(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    role = {"AccessKeyId": "role", "SecretAccessKey": "s", "Token": "t0ken", "Expiration": "2200-01-01T00:00:00Z"}

    def metadata(request: Seen) -> bytes:
        return response(role if request.path.endswith("/writer") else b"writer")

    for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with scripted(metadata) as (mock, _), scripted(lambda _: error(404, "NoSuchKey")) as (url, requests):
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", mock)  # never the machine's own
        monkeypatch.setattr(
            "headworks.connectors.parquet.runtime.bucket.S3Store", partial(S3Store, metadata_endpoint=mock)
        )
        assert Bucket(parse_address(f"s3://lake/a?endpoint={url}&credentials=aws")).read("b") == (b"", "")
        assert "Credential=role/" in requests[0].headers["Authorization"]
        assert requests[0].headers["x-amz-security-token"] == "t0ken"
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", seaweedfs.KEY)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", seaweedfs.SECRET)
        with closing(target_at(f"s3://lake/chain?endpoint={endpoint}&credentials=aws", "main.copy.to.lake")) as target:
            assert target.open("raw", [0]) == {}


@pytest.mark.parametrize(
    "address",
    ["lake?", "k:@lake?", "k:a?hidden@lake?", "k:hidden@lake/../a?", "k:hidden@lake?partition=hour&", "k:hidden@/a?"],
)
def test_an_invalid_address_is_rejected_without_its_secret(address: str) -> None:
    with pytest.raises((ValueError, Refused)) as caught:
        target_at(f"parquet:s3://{address}endpoint=http://127.0.0.1:{free_port()}")
    assert "hidden" not in str(caught.value)


def test_a_deleted_part_of_a_commit_is_noticed(endpoint: str) -> None:
    address = f"parquet:s3://{seaweedfs.LOGIN}@lake/parts?endpoint={endpoint}&partition=date"
    for number in (1, 2):
        with closing(target_at(address, "main.copy.to.lake")) as target:
            target.open("raw", [0])
            target.write([Record(None, b"{}", (), day * DAY_MS) for day in (1, 2)], {0: Position(2 * number)})
            target.flush()
    storage = s3_storage.BucketStorage(target._bucket, "copy")
    storage.delete(storage.list_files()[-1])
    gaps = ArchiveGaps(storage, file_index.FileIndex(storage))
    gaps.inspect(storage.list_files(), {""}, "", target.head(), file_index.TIME_MIN)
    assert [gaps.lacks_days(range(day * DAY_MS, (day + 1) * DAY_MS)) for day in (1, 2)] == [False, True]


def test_an_expired_commit_of_late_records_is_not_missing(endpoint: str) -> None:
    address = f"parquet:s3://{seaweedfs.LOGIN}@lake/late?endpoint={endpoint}&partition=date"
    with closing(target_at(address, "main.copy.to.lake")) as target:
        target.open("raw", [0])
        for number, age_days in enumerate((3, 9, 2, 1), 1):
            record = Record(None, b"{}", (), int(time.time() * 1000) - age_days * DAY_MS)
            target.write([record], {0: Position(number)})
            target.flush()
    target_at(f"{address}&retention=5d", "main.copy.to.lake").maintenance.run_once()
    storage = s3_storage.BucketStorage(target._bucket, "copy")

    def missing() -> list[range]:
        gaps = ArchiveGaps(storage, file_index.FileIndex(storage))
        gaps.inspect(storage.list_files(), {""}, "", target.head(), expired_before_ms(storage))
        return gaps.missing

    assert [file.name.number for file in storage.list_files()] == [1, 3, 4] and not missing()
    storage.delete(storage.list_files()[1])
    assert missing()


def test_retention_reads_each_footer_once_and_keeps_the_position(endpoint: str, proxy: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(file_index, "UNSAVED_MAX", 0)
    monkeypatch.setattr(s3_storage, "TAIL_BYTES", 100)
    monkeypatch.setattr(maintenance, "_has_signals", lambda: False)
    address = f"parquet:s3://{seaweedfs.LOGIN}@lake/expiring?endpoint={proxy.url}"
    with closing(target_at(address, "main.copy.to.lake")) as target:
        target.open("raw", [0])
        for number, age_days in enumerate((9, 1, 9)):
            record = Record(None, b'{"n":%d}' % number, (), int(time.time() * 1000) - age_days * DAY_MS)
            target.write([record], {0: Position(number + 1)})
            target.flush()
        ranges = list[str | None]()

        def observe(request: Forwarder) -> None:
            if request.command == "GET" and request.path.endswith(".parquet"):
                ranges.append(request.headers["Range"])

        proxy.refuse = observe
        for _ in range(2):
            target_at(f"{address}&retention=5d", "main.copy.to.lake").maintenance.run_once()
        assert len(ranges) == 4 and all(ranges) and seaweedfs.numbers(endpoint, "expiring") == [1, 2]
        assert target.head().positions == {0: Position(3)}


def test_a_bucket_keeps_the_last_states(endpoint: str) -> None:
    address = f"parquet:s3://{seaweedfs.LOGIN}@lake/states?endpoint={endpoint}"
    with closing(target_at(address, "main.copy.to.lake")) as target:
        target.open("raw", [0])
        for number, age_days in enumerate((9, 8, 1)):
            record = Record(b"fan", b'{"n":%d}' % number, (), int(time.time() * 1000) - age_days * DAY_MS)
            target.write([record], {0: Position(number + 1)})
            target.flush()
        expiring = target_at(f"{address}&retention=5d", "main.copy.to.lake").maintenance
        expiring.run_once()
        assert seaweedfs.numbers(endpoint, "states") == [2]
        assert [rows["n"].to_pylist() for rows in read_last_states(expiring._storage, 0)] == [[1]]


def test_the_summaries_of_a_bucket_are_in_the_query_cache_and_expire(endpoint: str, tmp_path: Path) -> None:
    address = f"parquet:s3://{seaweedfs.LOGIN}@lake/summarised?endpoint={endpoint}"
    with closing(target_at(address, "main.copy.to.lake")) as target:
        target.open("raw", [0])
        target.write([Record(b"fan", b'{"n":1}', (), 9000 * DAY_MS)], {0: Position(1)})
        target.flush()
    (cache := tmp_path / Layout.QUERY_CACHE).parent.mkdir()
    snapshot = ArchiveSnapshot(target.maintenance._storage, range(9001 * DAY_MS), cache=cache)
    snapshot.list_all()
    days = snapshot.summarised_days()
    days.store(("keys",), 9000, ["fan"])
    days.save()
    assert snapshot.summarised_days().summary(("keys",), 9000, list[str]) == ["fan"]
    (path,) = cache.glob("*/*/*")
    os.utime(path, (0, time.time() - 2 * UNUSED_S))
    expire_query_cache(tmp_path)
    assert snapshot.summarised_days().summary(("keys",), 9000, list[str]) is None


def test_a_gap_is_committed_with_the_position_and_repeated_by_later_commits(endpoint: str, tmp_path: Path) -> None:
    address = f"parquet:s3://{seaweedfs.LOGIN}@lake/gap?endpoint={endpoint}"
    with (
        running(tmp_path) as broker,
        connect(str(broker.address)) as client,
        closing(target_at(address, "main.copy.to.lake")) as target,
    ):
        client.create_topic("raw", 1, {})
        client.producer().append("raw", [Record(None, b"{}", (), 5000)])
        client.delete_records([("raw", 0)])
        target.origin, target.source_client = "raw", lambda: client
        for offset in (0, 1):
            target.open("raw", [0])
            move_position(target, "raw", {0: Position(offset, id_of(client, "raw")[0])})
        deliver(endpoint, "gap", 3)
        assert RecordedGaps.of(target.head().schema).gaps == [Gap(5000, 5001, "missed", 1)]
