"""The webhook, with requests as services and devices send them. OpenSSL computes the signatures."""

import gzip
import json
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection

import pytest

from headworks.connectors.http.runtime.webhook import signature_problem
from headworks.errors import Refused
from headworks.model.stage.specs import StageSpec
from headworks.streams.log.record_batch import Record
from support.routes import source_at
from support.waiting import TIMEOUT_S, wait_for

SECRET = "whsec_s3cret"
EVENT = b'{"id": "evt_1",\n "amount": 1200}'


@contextmanager
def webhook(
    address: str, patch: pytest.MonkeyPatch, fields: tuple[tuple[str, str], ...] = ()
) -> Iterator[tuple[Callable[..., int], list[Record]]]:
    """Yield a function that sends a request and returns its status, and the stored records."""
    stopping, records = threading.Event(), list[Record]()

    def send(path: str, body: bytes = b"", method: str = "POST", **headers: str) -> int:
        with closing(HTTPConnection(*listener.getsockname(), timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, {name.replace("_", "-"): text for name, text in headers.items()})
            response = connection.getresponse()
            send.error = response.read().decode()
            return response.status

    def store() -> None:
        while not stopping.is_set():
            records.extend(source.receive(0.02))
            source.confirm()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        patch.setattr("headworks.connectors.http.runtime.webhook.inherited_listeners", lambda: [listener.fileno()])
        source = source_at(address, stopping=stopping, spec=StageSpec(address, ("out",), fields=fields))
        send.source = source
        source.open()
        (thread := threading.Thread(target=store)).start()
        try:
            yield send, records
        finally:
            stopping.set()
            thread.join()
            source.close()


def signature(message: bytes, secret: str = SECRET) -> str:
    command = ["openssl", "dgst", "-sha256", "-r", "-hmac", secret]
    return subprocess.run(command, input=message, capture_output=True, check=True).stdout.split()[0].decode()


def test_the_signature_in_githubs_documentation_is_accepted() -> None:
    headers = {"X-Hub-Signature-256": "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"}
    assert not signature_problem("github", "It's a Secret to Everybody", headers, b"Hello, World!", 0)


def test_senders_that_gave_up_raise_a_warning_until_one_is_admitted(monkeypatch):
    with webhook("webhook:/in", monkeypatch) as (send, records):
        with monkeypatch.context() as closed:
            closed.setattr("headworks.foundation.local_users.owner", lambda _: None)
            assert [send("/in", b"1") for _ in range(3)] == [403] * 3
        assert "did not wait for the response" in send.source.warning
        assert send("/in", b"2") == 200
        assert (send.source.warning, len(records)) == ("", 1)


def test_repeated_denials_at_the_webhooks_path_raise_a_warning_that_expires(monkeypatch):
    with webhook(f"webhook:/in?token={SECRET}", monkeypatch) as (send, _):
        assert {send(path) for path in ("/in", "/in", "/admin", "/login")} == {401}
        assert not send.source.warning
        send("/in?token=old")
        assert "the token is missing or wrong" in send.source.warning
        monkeypatch.setattr("headworks.connectors.http.runtime.webhook.DENIALS_PERIOD_S", 0)
        wait_for(lambda: not send.source.warning)


def test_github_signatures_are_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    with webhook(f"webhook:/in?signature=github&secret={SECRET}", monkeypatch) as (send, records):
        valid = f"sha256={signature(EVENT)}"
        for wrong in ("", "sha256=", "sha256=ü", valid[:-1], f"sha256={signature(EVENT, 'other')}"):
            assert send("/in", EVENT, X_Hub_Signature_256=wrong) == 401
        assert (send("/in", EVENT), send("/in", EVENT + b" ", X_Hub_Signature_256=valid)) == (401, 401)
        assert send("/in", EVENT, X_Hub_Signature_256=valid, X_GitHub_Event="push", X_GitHub_Delivery="72d") == 200
    assert [(json.loads(record.value), dict(record.headers)) for record in records] == [
        (json.loads(EVENT), {"X-GitHub-Event": b"push", "X-GitHub-Delivery": b"72d"})
    ]


def test_stripe_signatures_are_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    now = int(time.time())
    current, old = (signature(b"%d.%s" % (at, EVENT)) for at in (now, now - 301))
    statuses = {
        f"t={now},v1={'0' * 64},v1={current},v0=x": 200,  # while a secret is being rotated
        f"t={now - 301},v1={old}": 401,
        f"t={now},v1={old}": 401,
        f"t={now - 301},t={now},v1={old}": 401,
        f"t={now},v0={current}": 401,
        f"v1={signature(EVENT)}": 401,
    }
    with webhook(f"webhook:/in?signature=stripe&secret={SECRET}", monkeypatch) as (send, records):
        assert {header: send("/in", EVENT, Stripe_Signature=header) for header in statuses} == statuses
    assert len(records) == 1


def test_the_path_the_query_and_chosen_headers_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    with webhook("webhook:/in/*?token=s3cret&parameter=PASSWORD&headers=X-Id", monkeypatch) as (send, records):
        assert send("/in/a/b?event=up&%74oken=s3cret", b"1", x_id="7", X_Other="8") == 200
        assert send("/in?PASSWORD=s3cret", b"2") == send("/in/", b"3", Authorization="Token s3cret") == 200
        assert send("/input?token=s3cret", b"4") == 404
        assert send(f"/in?token=s3cret&q={'x' * 1000}", b"5\n" * 10_000) == 413
    assert [dict(record.headers) for record in records] == [
        {"http.path": b"/in/a/b", "http.query": b"event=up", "X-Id": b"7"},
        {"http.path": b"/in"},
        {"http.path": b"/in/"},
    ]


def test_get_uploads_need_a_token_if_they_come_from_a_browser(monkeypatch: pytest.MonkeyPatch) -> None:
    with webhook("webhook:/?methods=GET", monkeypatch) as (send, records):
        assert [send("/?a=1", method="GET", Sec_Fetch_Site="cross-site"), send("/", b"1")] == [403, 405]
    assert not records


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_parameters_that_are_named_like_passwords_are_not_stored(monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    query = "ID=st1&PASSWORD=stationpw99&key=k&api%5Fkey=stationpw99&pass=stationpw99&tempf=70"
    with webhook("webhook:/in?methods=GET,POST", monkeypatch) as (send, records):
        assert send(f"/in?{query}", b"{}" if method == "POST" else b"", method) == 200
    (record,) = records
    assert dict(record.headers)["http.query"] == b"ID=st1&key=k&tempf=70"
    assert b"stationpw99" not in (record.value or b"")


def test_gzip_is_decoded_within_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    bodies = (gzip.compress(b"1\n") + gzip.compress(b"2"), gzip.compress(b"3")[:-4], b"4", gzip.compress(bytes(9**8)))
    with webhook("webhook:/", monkeypatch) as (send, records):
        assert [send("/", body, Content_Encoding="gzip") for body in bodies] == [200, 400, 400, 413]
    assert [(record.value, record.headers) for record in records] == [(b"1", ()), (b"2", ())]


@pytest.mark.parametrize(
    "options",
    ["signature=github", "secret=a", "signature=github&secret=a&methods=GET", "headers=Authorization", "headers=hw-x"],
)
def test_invalid_options_are_rejected(options: str) -> None:
    with pytest.raises(Refused):
        source_at(f"webhook:/?{options}")


@pytest.mark.parametrize(("count", "size_bytes", "accepted"), [(1000, 10, 1000), (70, 999_000, 66)])
def test_simultaneous_requests_are_limited_by_their_bytes(
    monkeypatch: pytest.MonkeyPatch, count: int, size_bytes: int, accepted: int
) -> None:
    """Nothing is committed until all requests are in progress."""
    with socket.create_server(("127.0.0.1", 0), backlog=count) as listener, ExitStack() as cleanup:
        monkeypatch.setattr(
            "headworks.connectors.http.runtime.webhook.inherited_listeners", lambda: [listener.fileno()]
        )
        source = cleanup.enter_context(closing(source_at("webhook:/in", stopping=(stopping := threading.Event()))))
        cleanup.callback(stopping.set)
        source.open()
        address = listener.getsockname()
        senders = [cleanup.enter_context(closing(HTTPConnection(*address, timeout=TIMEOUT_S))) for _ in range(count)]
        for earlier in (0, count - accepted):  # the second round needs the whole buffer again
            for sent, sender in enumerate(senders, earlier + 1):
                sender.request("POST", "/in", b'"%s"' % (b"x" * size_bytes))
                if accepted < count or sender is senders[-1]:
                    wait_for(lambda sent=sent: source.backlog({}).records + sum(source.missed.totals.values()) == sent)
            assert len(source.receive(0)) == accepted
            source.confirm()
            responses = [sender.getresponse() for sender in senders]
            statuses = [response.status for response in responses if response.read()]
            assert statuses == [200] * accepted + [503] * (count - accepted)
        assert source.missed.warning == ("requests refused with status 503: 8" if accepted < count else "")


LAB_FIELDS = (("fat", "float null=none-taken"), ("time", ""), ("*", "extra int"))


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"fat=3,8", "record 1: field `fat`: '3,8' is not a valid float64"),
        (b'[{"fat": 3.8}, {"fat": "3.8 %"}]', "record 2: field `fat`"),
        (b'{"fat": 3.8, "time": "yesterday"}', "field `time`: 'yesterday' is not a time"),
        (b'{"fat": 3.8, "extra": {"cows": 1.5}}', "field `cows`"),
    ],
)
def test_a_value_that_does_not_convert_is_refused(monkeypatch: pytest.MonkeyPatch, body: bytes, reason: str) -> None:
    with webhook("webhook:/in", monkeypatch, LAB_FIELDS) as (send, records):
        assert send("/in", body, Content_Type="application/x-www-form-urlencoded") == 400
        assert reason in send.error and reason.removeprefix("record 1: ") in send.source.warning
    assert records == []


@pytest.mark.parametrize("value", ["3.8", '"3.8"', "null", '""', '"NaN"', '"unavailable"', '"none-taken"'])
def test_numbers_and_markers_of_a_missing_value_are_accepted(monkeypatch: pytest.MonkeyPatch, value: str) -> None:
    with webhook("webhook:/in", monkeypatch, LAB_FIELDS) as (send, records):
        assert send("/in", f'{{"fat": {value}}}'.encode()) == 200
    assert len(records) == 1 and not send.source.warning
