"""Password authentication of stock clients to the embedded broker, over TLS and on the loopback."""

import base64
import hashlib
import hmac
import os
import shutil
import socket
import ssl
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from headworks.errors import Error
from headworks.model.specs import BrokerSpec, BrokerUserSpec
from headworks.model.stage.specs import StageSpec, quote_password
from headworks.streams.access import BrokerUser
from headworks.streams.broker.login import LOGIN_FRAME_BYTES_MAX
from headworks.streams.broker.problem_reports import listener_problems
from headworks.streams.broker.server.external_listener import DESCRIPTORS
from headworks.streams.broker.usage import Quota, read_usage
from headworks.streams.broker.user_permissions import topic_guard
from headworks.streams.client.connect import connect
from headworks.streams.log.open_files import shares
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol.fetch import Fetch
from headworks.system.processes.broker_access import AccessWriter
from support.apache import FIRST_S, java, why_not
from support.broker_server import Running, Wire, has_ended, running
from support.broker_talk import batch, create, produce
from support.kafka_cluster import make_certificates
from support.ports import free_port, own_folder
from support.stages import consume, running_stage, values
from support.waiting import TIMEOUT_S, wait_for

SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
FILES_MAX = 400
PASSWORDS = {"central": "open-sesame-4711", "plant": "pä=ss,word", "slow": "snail"}
RATE = 200_000


class Secured:
    """A broker with users; `change` acts like the system process after `hw apply`."""

    broker: Running

    def __init__(self, home: Path) -> None:
        self.home, self.port = home, free_port()
        make_certificates(home)
        for name, password in PASSWORDS.items():
            self.set_password(name, password)
        self._writer = AccessWriter(str(home))
        (home / "runtime" / "broker").mkdir(parents=True)
        self.change()

    def set_password(self, name: str, password: str) -> None:
        (self.home / name).touch(mode=0o600)
        (self.home / name).write_text(f"{password}\r\n\n \n")  # as editors leave it

    def change(self, read: str = "plc.*", **more: Any) -> None:
        users = {
            "central": BrokerUserSpec(f"${{file:{self.home}/central}}", (read,), ("orders",), ("central*",)),
            "plant": BrokerUserSpec(f"${{file:{self.home}/plant}}", ("*",), ("*",), ("*",)),
            "slow": BrokerUserSpec(f"${{file:{self.home}/slow}}", ("bulk",), ("bulk",), ("*",), RATE, RATE),
        }
        files = {"certificate": f"{self.home}/node.crt", "key": f"{self.home}/node.key"}
        self._writer.write(BrokerSpec(users, f"127.0.0.1:{self.port}", **files, **more))

    def settings(self, user: str = "central", mechanism: str = "SCRAM-SHA-256", **more: Any) -> dict[str, Any]:
        """Return the librdkafka settings."""
        return {
            "bootstrap.servers": f"127.0.0.1:{self.port}",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": f"{self.home}/ca.pem",
            "sasl.mechanism": mechanism,
            "sasl.username": user,
            "sasl.password": PASSWORDS.get(user, "none"),
            **more,
        }


@pytest.fixture(scope="module")
def secured() -> Iterator[Secured]:
    home = own_folder()
    secured_broker = Secured(home)
    with running(home) as broker:
        with Wire(broker.address) as wire:
            for name in ("plc.level", "orders", "secret"):
                create(wire, name)
                produce(wire, name, batch(name.encode()))
        secured_broker.broker = broker
        yield secured_broker
        assert "Traceback" not in broker.errors()
    shutil.rmtree(home, ignore_errors=True)


@pytest.fixture
def wire(secured: Secured) -> Iterator[Wire]:
    """A connection on the loopback: the platform's own."""
    with Wire(secured.broker.address) as connected:
        yield connected


def read_one(settings: dict[str, Any], topic: str, group: str = "central-1") -> bytes | None:
    """The first record of a topic, or the error that the client reports."""
    consumer = Consumer({**settings, "group.id": group, "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe([topic])
        message: Any = wait_for(lambda: consumer.poll(0.2), "a record", timeout_s=20)
        if message.error():
            raise KafkaException(message.error())
        return message.value()  # type: ignore[no-any-return]
    finally:
        consumer.close()


def write_one(settings: dict[str, Any], topic: str) -> KafkaError | None:
    """Produce a record and return the outcome."""
    producer, errors = Producer({**settings, "message.timeout.ms": 20_000}), list[KafkaError | None]()
    producer.produce(topic, b"new", on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    return errors[0]


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"])
@pytest.mark.parametrize("user", ["central", "plant"])
def test_a_client_logs_in_and_reads(secured: Secured, mechanism: str, user: str) -> None:
    assert read_one(secured.settings(user, mechanism), "plc.level", f"{user}-{mechanism}") == b"plc.level"


@pytest.mark.skipif(not shutil.which("kcat"), reason="needs kcat")
def test_kcat_logs_in(secured: Secured) -> None:
    """Its librdkafka is old on most systems, and repeats a part of the nonce."""
    settings = [word for name, value in secured.settings().items() for word in ("-X", f"{name}={value}")]
    command = ["kcat", "-C", "-e", "-q", "-b", f"127.0.0.1:{secured.port}", "-t", "plc.level", "-c", "1", *settings]
    assert subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False).stdout == b"plc.level\n"


def test_a_user_over_quota_is_throttled_and_reported(secured: Secured, wire: Wire) -> None:
    """Sends three seconds of quota, with a one-second burst; the last request is not delayed."""
    create(wire, "bulk")
    producer = Producer(secured.settings("slow", **{"batch.size": 25_000}))
    consumer = Consumer({**secured.settings("slow"), "group.id": "slow"})
    began = time.monotonic()
    for _ in range(30):
        producer.produce("bulk", bytes(RATE // 10))
    assert producer.flush(TIMEOUT_S) == 0
    written = time.monotonic()
    consumer.assign([TopicPartition("bulk", 0, 0)])
    assert len(consumer.consume(30, TIMEOUT_S)) == 30
    assert written - began > 1.5 and time.monotonic() - written > 0.9
    consumer.close()
    wire.ask("DeleteTopics", 1, topic_names=["bulk"], timeout_ms=10_000)

    def used() -> list[Quota]:
        quotas = [item for item in read_usage(secured.home).quotas if item.user == "slow" and item.bytes >= 3 * RATE]
        return quotas if len(quotas) == 2 else []

    assert [(item.direction, item.quota) for item in wait_for(used, "the report")] == [("write", RATE), ("read", RATE)]
    limits = {item.name: item for item in read_usage(secured.home).limits}
    assert 0 < limits["tls_connections"].used <= limits["connections"].used < limits["connections"].limit
    (entry,) = wire.ask("DescribeClientQuotas", 0, components=[], strict=False).entries
    assert {item.key: item.value for item in entry.values} == {"producer_byte_rate": RATE, "consumer_byte_rate": RATE}


def test_read_and_write_permissions_are_enforced(secured: Secured) -> None:
    settings = secured.settings()
    assert write_one(settings, "orders") is None
    for topic in ("plc.level", "secret"):
        error = write_one(settings, topic)
        assert error is not None and error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, topic
    for topic in ("orders", "secret", "__consumer_offsets"):
        with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
            read_one(settings, topic, f"central-{topic}")
    with pytest.raises(KafkaException, match="GROUP_AUTHORIZATION_FAILED"):
        read_one(settings, "plc.level", "main.recorder")


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-512", "PLAIN"])
@pytest.mark.parametrize("user", ["central", "stranger"])
def test_a_wrong_name_or_password_is_refused(secured: Secured, mechanism: str, user: str) -> None:
    errors: list[KafkaError] = []
    wrong = {"sasl.password": "guessed", "error_cb": errors.append}
    consumer = Consumer({**secured.settings(user, mechanism, **wrong), "group.id": "central"})
    try:
        wait_for(lambda: consumer.poll(0.1) or errors, "the refusal", timeout_s=20)
    finally:
        consumer.close()
    assert errors[0].code() == KafkaError._AUTHENTICATION
    assert "invalid user name or password" in errors[0].str()


def test_a_user_is_denied_admin_requests(secured: Secured) -> None:
    """Topics are not auto-created for a user either."""
    admin = AdminClient(secured.settings("plant"))
    for future in (
        admin.create_topics([NewTopic("new", 1)])["new"],
        admin.delete_topics(["secret"])["secret"],
    ):
        with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
            future.result(TIMEOUT_S)
    assert {"plc.level", "orders", "secret"} <= admin.list_topics(timeout=TIMEOUT_S).topics.keys()
    assert AdminClient(secured.settings()).list_topics(timeout=TIMEOUT_S).topics.keys() == {"plc.level", "orders"}
    assert admin.list_topics("asked-for", timeout=TIMEOUT_S).topics["asked-for"].error is not None
    assert "asked-for" not in admin.list_topics(timeout=TIMEOUT_S).topics


def test_the_broker_advertises_the_address_that_the_client_used(secured: Secured) -> None:
    """Another address would fail host name verification on the next connection."""
    for host in ("localhost", "127.0.0.1"):
        settings = secured.settings(**{"bootstrap.servers": f"{host}:{secured.port}"})
        (node,) = AdminClient(settings).list_topics(timeout=TIMEOUT_S).brokers.values()
        assert (node.host, node.port) == (host, secured.port)


def test_tools_show_the_users_to_the_platform_only(secured: Secured, wire: Wire) -> None:
    results = wire.ask("DescribeUserScramCredentials", 0, users=None).results
    assert {
        result.user: [(each.mechanism, each.iterations) for each in result.credential_infos] for result in results
    } == {
        "central": [(1, 4096), (2, 4096)],
        "plant": [(1, 4096), (2, 4096)],
        "slow": [(1, 4096), (2, 4096)],
    }
    with tls(secured) as client:
        assert client.ask("SaslHandshake", 1, mechanism="PLAIN").error_code == 0
        login = f"\0central\0{PASSWORDS['central']}".encode()
        assert client.ask("SaslAuthenticate", 2, auth_bytes=login).error_code == 0
        assert client.ask("DescribeUserScramCredentials", 0, users=None).results == []
        (refused,) = client.ask("DescribeUserScramCredentials", 0, users=[{"name": "plant"}]).results
        assert (refused.error_code, refused.credential_infos) == (31, [])


def test_kafka_python_reads_in_a_transaction_of_its_own(secured: Secured) -> None:
    from kafka import KafkaConsumer, KafkaProducer
    from kafka.errors import TransactionalIdAuthorizationFailedError

    how = {
        "bootstrap_servers": f"127.0.0.1:{secured.port}",
        "security_protocol": "SASL_SSL",
        "ssl_cafile": f"{secured.home}/ca.pem",
        "sasl_mechanism": "SCRAM-SHA-256",
        "sasl_plain_username": "central",
        "sasl_plain_password": PASSWORDS["central"],
    }
    producer = KafkaProducer(**how, transactional_id="central-orders")
    producer.init_transactions()
    producer.begin_transaction()
    assert producer.send("orders", b"in a transaction").get(TIMEOUT_S).offset >= 0
    producer.commit_transaction()
    producer.close()
    with pytest.raises(TransactionalIdAuthorizationFailedError):
        KafkaProducer(**how, transactional_id="main.worker").init_transactions()
    consumer = KafkaConsumer("plc.level", **how, group_id="central-python", auto_offset_reset="earliest")
    fetched = wait_for(lambda: consumer.poll(200), "a record", timeout_s=30)
    assert [record.value for records in fetched.values() for record in records] == [b"plc.level"]
    consumer.close()


# --- clients that do not behave -------------------------------------------------------------------------------------


def tls(secured: Secured) -> Wire:
    """A connection with TLS that has not logged in."""
    context = ssl.create_default_context(cafile=f"{secured.home}/ca.pem")
    wire = Wire(f"127.0.0.1:{secured.port}")
    wire.socket = context.wrap_socket(wire.socket, server_hostname="127.0.0.1")
    return wire


def log_in(client: Wire, password: str = PASSWORDS["central"]) -> int:
    """Log in as `central` and return the error code."""
    client.ask("SaslHandshake", 1, mechanism="PLAIN")
    return int(client.ask("SaslAuthenticate", 2, auth_bytes=f"\0central\0{password}".encode()).error_code)


def test_a_user_sees_and_deletes_only_its_own_groups(secured: Secured) -> None:
    own, other, refused = "central-old", "main.billing", KafkaError.GROUP_AUTHORIZATION_FAILED
    with connect(secured.broker.address) as platform, tls(secured) as client:
        assert log_in(client) == 0
        for group in (own, other):
            platform.commit_offsets(group, {("plc.level", 0): 1})
        assert {item.group_id for item in client.ask("ListGroups", 0).groups} & {own, other} == {own}
        for group, expected in ((own, (0, 1)), (other, (refused, 0))):
            answer = client.ask("OffsetFetch", 7, group_id=group, topics=None, require_stable=False)
            assert (answer.error_code, len(answer.topics)) == expected
        results = client.ask("DeleteGroups", 0, groups_names=[own, other]).results
        assert [(item.group_id, item.error_code) for item in results] == [(own, 0), (other, refused)]
        assert {*platform.list_groups()} & {own, other} == {other}


def test_large_requests_are_accepted_after_login(secured: Secured) -> None:
    with tls(secured) as client:
        assert log_in(client) == 0
        assert produce(client, "orders", batch(bytes(2 * LOGIN_FRAME_BYTES_MAX))).error_code == 0


def test_a_wrong_password_ends_the_connection(secured: Secured) -> None:
    with tls(secured) as earlier, tls(secured) as client:
        assert log_in(client, "mistyped") == KafkaError.SASL_AUTHENTICATION_FAILED
        assert has_ended(client)
        assert log_in(earlier) == 0, "the login timeout would have closed the earlier connection first"


def test_no_request_is_served_before_login(secured: Secured) -> None:
    for name, version, fields in (("Metadata", 4, {"topics": None}), ("ListGroups", 0, {})):
        with tls(secured) as stranger:
            assert stranger.ask("ApiVersions", 0).error_code == 0
            stranger.send(name, version, **fields)
            assert has_ended(stranger)
    with tls(secured) as stranger:
        stranger.socket.sendall(struct.pack(">i", 70_000))
        assert has_ended(stranger), "a request that is too large for a login"


def test_sasl_plain_requires_tls(wire: Wire) -> None:
    answer = wire.ask("SaslHandshake", 1, mechanism="PLAIN")
    assert answer.error_code == KafkaError.UNSUPPORTED_SASL_MECHANISM and "PLAIN" not in answer.mechanisms


def test_a_wildcard_excludes_platform_topics() -> None:
    star, named = (topic_guard(BrokerUser({}, read=(pattern,)), Fetch) for pattern in ("*", "logs"))
    assert star is not None and star("orders", False) and not star("logs", True)
    assert named is not None and named("logs", True)


def test_an_uplink_logs_in_and_dead_letters_oversized_records(secured: Secured, wire: Wire, tmp_path: Path) -> None:
    """The password contains characters that are reserved in URLs."""
    settings = {name: value for name, value in secured.settings("plant").items() if name != "bootstrap.servers"}
    query = "&".join(f"{name}={quote_password(value)}" for name, value in settings.items())
    with connect(secured.broker.address) as client:
        client.create_topic("far", 1, {"max.message.bytes": "2000"})
        client.create_topic("near", 1, {})
        client.producer().append("near", [Record(None, value) for value in (b"1", os.urandom(3000), b"3")])
    spec = StageSpec("near", (f"kafka://127.0.0.1:{secured.port}/far?{query}",))
    with running_stage(tmp_path, secured.broker.address, spec) as stage:
        wait_for(lambda: values(secured.broker.address, "far") == [1, 3], stage.log())
    assert len(consume(secured.broker.address, "near.dlq")) == 1


def test_silent_and_plaintext_clients_are_disconnected(secured: Secured, wire: Wire) -> None:
    silent = [tls(secured), Wire(f"127.0.0.1:{secured.port}")]  # after the handshake, and before it
    with Wire(f"127.0.0.1:{secured.port}") as garbage:
        garbage.socket.sendall(b"GET / HTTP/1.1\r\n\r\n" * 100)
        while garbage.socket.recv(4096):
            pass
    for connection in silent:
        with connection:
            assert has_ended(connection)
    assert wire.ask("ApiVersions", 0).error_code == 0


def test_a_taken_port_and_too_many_clients_are_reported() -> None:
    home, clients = own_folder(), list[socket.socket]()
    secured_broker = Secured(home)
    taken = socket.create_server(("127.0.0.1", secured_broker.port))
    with running(home, files_max=FILES_MAX):
        wait_for(lambda: "cannot listen on" in str(listener_problems(home)), "the taken port to be reported")
        taken.close()
        wait_for(
            lambda: clients.append(socket.create_connection(("127.0.0.1", secured_broker.port))) or clients,
            "the listener",
        )
        for _ in range(shares(FILES_MAX).connections // DESCRIPTORS):
            clients.append(socket.create_connection(("127.0.0.1", secured_broker.port)))
        wait_for(lambda: "new clients have to wait" in str(listener_problems(home)), "the limit to be reported")
        for client in clients:
            client.close()
        assert AdminClient(secured_broker.settings()).list_topics(timeout=TIMEOUT_S).brokers
    shutil.rmtree(home, ignore_errors=True)


# --- changes while it runs ------------------------------------------------------------------------------------------


def test_permissions_passwords_and_certificates_change_without_a_restart(secured: Secured) -> None:
    settings = secured.settings()
    with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
        read_one(settings, "secret", "central-2")
    secured.change(read="secret")
    wait_for(lambda: "secret" in AdminClient(settings).list_topics(timeout=5).topics, "the new permissions")
    assert read_one(settings, "secret", "central-2") == b"secret"
    kept = secured.home.joinpath("node.crt").read_bytes()
    expired = ["openssl", "x509", "-req", "-days", "-1", "-CA", "ca.pem", "-CAkey", "ca.key", "-in", "node.csr"]
    subprocess.run([*expired, "-out", "node.crt"], cwd=secured.home, check=True, capture_output=True)
    wait_for(lambda: "has expired" in str(listener_problems(secured.home)), "the report")
    secured.home.joinpath("node.crt").write_bytes(kept)
    wait_for(lambda: "has expired" not in str(listener_problems(secured.home)), "the report to end")
    early = tls(secured)
    early.ask("SaslHandshake", 1, mechanism="PLAIN")
    assert early.ask("SaslAuthenticate", 1, auth_bytes=f"\0central\0{PASSWORDS['central']}".encode()).error_code == 0
    secured.set_password("central", "another")
    secured.change()
    changed = {**settings, "sasl.password": "another"}
    wait_for(lambda: AdminClient(changed).list_topics(timeout=5), "the new password")
    with early:
        early.send("ListGroups", 0)
        assert has_ended(early), "it has logged in with the old password"
    secured.set_password("central", PASSWORDS["central"])
    secured.change()
    wait_for(lambda: AdminClient(settings).list_topics(timeout=5), "the old password")


@pytest.mark.slow
@pytest.mark.timeout(FIRST_S)
def test_java_reads_over_tls(secured: Secured) -> None:
    """The client of Kafka Connect, MirrorMaker and most programs in central clusters."""
    if why_not():
        pytest.skip(why_not())
    login = f'{SCRAM} required username="central" password="{PASSWORDS["central"]}";'
    settings = secured.home / "client.properties"
    settings.write_text(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\n"
        f"ssl.truststore.location={secured.home}/ca.pem\nsasl.jaas.config={login}\n"
    )
    result = java(
        "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", f"127.0.0.1:{secured.port}",
        "--consumer.config", str(settings), "--topic", "plc.level", "--group", "central-java", "--from-beginning",
        "--max-messages", "1", "--timeout-ms", "120000",
    )  # fmt: skip
    assert result.stdout.strip() == "plc.level", result.stderr


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_password_change_invalidates_a_login_in_progress(secured: Any, is_changed: bool) -> None:
    with tls(secured) as client:
        client.ask("SaslHandshake", 1, mechanism="SCRAM-SHA-256")
        challenge = bytes(client.ask("SaslAuthenticate", 1, auth_bytes=b"n,,n=central,r=abc").auth_bytes).decode()
        parts = dict(entry.split("=", 1) for entry in challenge.split(","))
        salted = hashlib.pbkdf2_hmac(
            "sha256", PASSWORDS["central"].encode(), base64.b64decode(parts["s"]), int(parts["i"])
        )
        key, final = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={parts['r']}"
        signed = f"n=central,r=abc,{challenge},{final}".encode()
        signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
        proof = base64.b64encode(bytes(entry ^ other for entry, other in zip(key, signature, strict=True)))
        if is_changed:
            secured.set_password("central", "another")
            secured.change()
            AdminClient({**secured.settings(), "sasl.password": "another"}).list_topics(timeout=TIMEOUT_S)
        answer = client.ask("SaslAuthenticate", 1, auth_bytes=f"{final},p=".encode() + proof)
        secured.set_password("central", PASSWORDS["central"])
        secured.change()
        AdminClient(secured.settings()).list_topics(timeout=TIMEOUT_S)
        assert answer.error_code == (KafkaError.SASL_AUTHENTICATION_FAILED if is_changed else 0)


@pytest.mark.parametrize(
    ("without", "told"),
    [
        ("bootstrap", r"transactional id main\.uplink\.0: .*`groups:`"),
        ("ssl.ca", "CA certificate in the `kafka://` address"),
        ("security", "may require TLS .`security.protocol=SSL`"),
    ],
)
def test_an_uplink_reports_the_missing_setting(secured: Secured, without: str, told: str) -> None:
    given = {name: value for name, value in secured.settings().items() if not name.startswith(without)}
    query = "&".join(f"{name}={quote_password(value)}" for name, value in given.items())
    with connect(f"kafka://127.0.0.1:{secured.port}?{query}", 2.0) as client, pytest.raises(Error, match=told):
        client.topics()
        client.transactions("main.uplink.0")
