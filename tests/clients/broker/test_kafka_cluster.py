"""A platform whose topics are in a production-like Kafka cluster: three nodes, TLS and a password."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from confluent_kafka.admin import AdminClient

from support.apache import FIRST_S, java, why_not
from support.cli import Site, site
from support.kafka_cluster import NODES, PASSWORD, USER, KafkaCluster, kafka_cluster
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

pytestmark = pytest.mark.timeout(2 * FIRST_S)
CONFIGS = "kafka.admin.ConfigCommand"
WRITER = """
from headworks import unit
from headworks.unit import topics
topics.write("levels", {"x": 1}, key="k")
unit.ready()
for record in topics.read("levels"):
    print("read", record.json(), flush=True)
"""
UNIT = "services:\n  writer: {command: [python, writer.py], ready: {notify: 60s}, uses_topics: true}\n"


@pytest.fixture(scope="module")
def cluster() -> Iterator[KafkaCluster]:
    if why_not():
        pytest.skip(why_not())
    with kafka_cluster() as started:
        yield started


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as test_site:
        (test_site.folder / "writer.py").write_text(WRITER)
        yield test_site


def plain(cluster: KafkaCluster) -> str:
    return f"engines: {{streams: 'kafka://{cluster.plain}'}}\n"


def sasl(cluster: KafkaCluster, mechanism: str, password: str) -> str:
    user = f"{{mechanism: {mechanism}, username: {USER}, password: '{password}'}}"
    return f"engines:\n  streams:\n    servers: '{cluster.sasl}'\n    tls: {cluster.folder}/ca.pem\n    sasl: {user}\n"


@pytest.mark.slow
def test_a_platform_connects_with_a_certificate_or_a_password(cluster: KafkaCluster, here: Site) -> None:
    """The system process, `hw topic` and a unit follow each configuration change. The password appears only in its
    file, in the private redaction history and in the units.
    """
    folder, secret = cluster.folder, here.home / "secrets/kafka"
    secret.parent.mkdir(parents=True)
    secret.touch(0o600)
    secret.write_text(PASSWORD)
    own = f"{{ca: {folder}/ca.pem, certificate: {folder}/client.pem, key: {folder}/client.pem}}"
    for number, engines in enumerate(
        (
            f"engines: {{streams: {{servers: '{cluster.tls}', tls: {own}}}}}\n",
            sasl(cluster, "PLAIN", f"${{file:{folder}/kafka.password}}"),
            sasl(cluster, "SCRAM-SHA-256", "${secret:kafka}"),
            sasl(cluster, "SCRAM-SHA-512", "${secret:kafka}"),
        )
    ):
        here.up(f"{engines}topics: {{levels: {{partitions: 2}}}}\n{UNIT}")
        wait_for(lambda: "read {'x': 1}" in here.hw("logs", "writer").out, "the unit to read its record")
        read = here.hw("topic", "tail", "levels", "--raw").good().out.splitlines()
        assert read == ['{"x":1}'] * (number + 1), "each start wrote one"
    given = psutil.Process(here.units()["writer"]["pid"]).environ()
    assert given["HEADWORKS_KAFKA_SASL_PASSWORD"] == PASSWORD
    assert given["HEADWORKS_KAFKA_SECURITY_PROTOCOL"] == "SASL_SSL"
    files = (path for path in here.home.rglob("*") if path.is_file() and path != secret)
    copies = {path.name: path.stat().st_mode & 0o777 for path in files if PASSWORD.encode() in path.read_bytes()}
    assert copies == {"secret-history": 0o600}
    for words in ("config --json", "status --json", "why writer", "topic ls --json", "doctor --json", "plan --json"):
        done = here.hw(*words.split())
        assert PASSWORD not in done.out + done.err, words
    assert "${secret:kafka}" in here.hw("config", "--json").out


@pytest.mark.slow
def test_a_rotated_password_is_used_and_outdated_services_are_reported(cluster: KafkaCluster, here: Site) -> None:
    def change(user: str, password: str) -> None:
        given = ("--alter", "--add-config", f"SCRAM-SHA-512=[password={password}]")
        cluster.run(CONFIGS, *given, "--entity-type", "users", "--entity-name", user)

    change("other", "first-word")
    password = here.folder / "kafka.password"
    password.touch(0o600)
    password.write_text("first-word\n")
    engines = sasl(cluster, "SCRAM-SHA-512", "${file:kafka.password}").replace(f"username: {USER}", "username: other")
    here.up(f"{engines}topics: {{levels: {{}}}}\n{UNIT}")
    change("other", "second-word")
    password.write_text("second-word\n")
    here.hw("topic", "ls").good()
    assert "kafka.password has changed, but writer still runs with the old contents" in here.hw("status").out
    here.hw("restart", "writer").good()
    wait_for(lambda: "old contents" not in here.hw("status").out, "the writer to run with the new password")
    password.chmod(0o644)
    refused = here.hw("restart", "writer")
    assert refused.code and "other users can read" in refused.err and "chmod 600" in refused.err


@pytest.mark.slow
def test_topics_get_replicas_settings_and_the_declared_retention(cluster: KafkaCluster, here: Site) -> None:
    settings = "{max.message.bytes: 2000000, min.insync.replicas: 2}"
    topics = f"topics:\n  safe: {{partitions: 2, settings: {settings}}}\n  brief: {{replicas: 1, retention: 10s}}\n"
    here.up(plain(cluster) + topics)

    def about(name: str) -> dict[str, Any]:
        description: dict[str, Any] = here.hw("topic", "describe", name, "--json").good().json
        return description

    safe, brief = about("safe"), about("brief")
    assert safe["replicas"] == 3 and brief["replicas"] == 1
    assert safe["settings"]["max.message.bytes"] == "2000000" and safe["settings"]["min.insync.replicas"] == "2"
    assert brief["settings"]["segment.ms"] == "10000"

    def first_is_gone() -> bool:
        here.hw("topic", "produce", "brief", "x").good()
        return bool(about("brief")["partitions"][0]["start"])

    wait_for(first_is_gone, "old records to go", timeout_s=3 * TIMEOUT_S)
    here.up(plain(cluster) + topics.replace("max.message.bytes: 2000000, ", ""))
    wait_for(lambda: "max.message.bytes" not in about("safe")["settings"], "the default of a setting")


@pytest.mark.slow
def test_status_counts_the_dead_letters_of_declared_topics(cluster: KafkaCluster, here: Site) -> None:
    (here.folder / "cook.py").write_text(
        "from headworks.unit import topics\ntopics.write('meals', 'soup')\ntopics.each('meals', lambda _: 1 / 0)\n"
    )
    engine = sasl(cluster, "SCRAM-SHA-512", "${file:password}")
    (here.folder / "password").write_text(PASSWORD)
    (here.folder / "password").chmod(0o600)
    here.up(f"{engine}services: {{cook: {{command: [python, cook.py]}}}}\ntopics: {{meals: {{attempts: 1}}}}\n")
    wait_for(lambda: "1 record of meals could not be processed" in here.hw("status").out, "`hw status` to say it")
    here.up(f"{engine}topics: {{drinks: {{}}}}\n")
    assert "could not be processed" not in here.hw("status").out, "topics of others are not its business"


@pytest.mark.slow
def test_a_single_replica_is_a_warning_and_can_be_repaired(cluster: KafkaCluster, here: Site, tmp_path: Path) -> None:
    cluster.run("org.apache.kafka.tools.TopicCommand", "--create", "--topic", "lonely", "--replication-factor", "1")
    here.up(f"{plain(cluster)}topics: {{lonely: {{}}}}\n")
    status = here.hw("status")
    assert "lonely has only one replica" in status.out and status.code == 0
    here.write(f"engines: {{streams: 'kafka://127.0.0.1:{free_port()}'}}\ntopics: {{other: {{}}}}\n")
    here.hw("apply").good()
    assert "lonely" not in here.hw("status", "--json").json["topics_warning"], "released, while no cluster answers"
    here.up(f"{plain(cluster)}topics: {{lonely: {{replicas: 2}}}}\n")
    wait_for(lambda: "the topic has 1 replica instead of 2" in here.hw("status").out, "what is not as declared")
    planned = here.hw("topic", "replicas", "lonely").good()
    command = planned.err.splitlines()[-1].split()
    assert command[0] == "kafka-reassign-partitions.sh"
    (tmp_path / "plan.json").write_text(planned.out)
    words = [str(tmp_path / word) if word == "plan.json" else word for word in command[1:]]
    done = java("org.apache.kafka.tools.reassign.ReassignPartitionsCommand", *words)
    assert done.returncode == 0, done.stdout + done.stderr
    wait_for(lambda: here.hw("status").code == 0, "two copies")
    assert "nothing to do" in here.hw("topic", "replicas", "lonely").good().err


@pytest.mark.slow
def test_refused_topic_creation_is_retried(cluster: KafkaCluster, here: Site) -> None:
    """Creation fails while a broker is down, and while a quota is exhausted."""
    cluster.kill(NODES[-1])
    admin = AdminClient({"bootstrap.servers": cluster.plain})
    wait_for(lambda: len(admin.list_topics(timeout=10).brokers) == 2, "the others to miss it")
    here.write(f"{plain(cluster)}topics: {{three: {{replicas: 3}}, two: {{replicas: 2}}}}\n")
    here.hw("up", ".", "-d").good()
    wait_for(lambda: "3 replicas require 3 brokers" in here.hw("status").out, "the reason", timeout_s=3 * TIMEOUT_S)
    quota = ("--entity-type", "clients", "--entity-default")
    cluster.run(CONFIGS, "--alter", "--add-config", "controller_mutation_rate=0.01", *quota)
    cluster.start(NODES[-1])
    many = ", ".join(f"q{number}: {{}}" for number in range(12))
    here.write(f"{plain(cluster)}topics: {{three: {{replicas: 3}}, {many}}}\n")
    here.hw("apply", ".").good()

    def missing() -> list[str]:
        return [topic["name"] for topic in json.loads(here.hw("topic", "ls", "--json").out)["topics"] if topic["fault"]]

    wait_for(missing, "the quota to keep topics from being made")
    cluster.run(CONFIGS, "--alter", "--delete-config", "controller_mutation_rate", *quota)
    began_at = time.monotonic()
    wait_for(lambda: not missing(), "all topics, without another command", timeout_s=3 * TIMEOUT_S)
    assert time.monotonic() - began_at < 3 * TIMEOUT_S
