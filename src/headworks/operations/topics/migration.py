"""`hw topic migrate`: checks, pauses the topics, copies them, and switches the cluster to Kafka.

Before the commit, an interruption resumes the embedded broker and the next attempt starts over. After it, the nodes
switch without the command. Read next: `streams/hosted/migration.py`, `system/cluster/topics/hosted_topics.py`.
"""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import msgspec

from headworks.client import Answer, Client
from headworks.client.responses import MigrationShape, Topics
from headworks.config.cluster_connection import broker_endpoint
from headworks.config.recipes.definitions import read_definitions
from headworks.config.recipes.pins import admin_secret
from headworks.config.secrets import read_secret
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.foundation.sizes import size
from headworks.home import Layout
from headworks.host.procedures import Record, journal_file
from headworks.model.cluster.replication import Definition, ReplicaMember
from headworks.native.locks import lock_file
from headworks.nodes import topic_location
from headworks.nodes.topic_location import HostedKafka
from headworks.operations.procedures import Procedure, Progress, await_request
from headworks.operations.services import replicated
from headworks.operations.services.removal import exclusive_change
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.retry import persist
from headworks.streams.hosted.admin import REPLICAS, BrokerAdmin
from headworks.streams.hosted.migration import TopicCopy, clear_target, private_broker, user_topics

RETRY_TIMEOUT_S = 300.0
POLL_S = 0.5
SILENCE_S_MAX = 60.0  # a server that is restarting its units can miss requests without being offline
PROCEDURE, SUBJECT = "topic-migration", "topic migration"


class MigrationRecord(Record):
    """The journal of a migration."""

    service: str


class Presence:
    """The servers that have responded, and have not been silent for `SILENCE_S_MAX` since."""

    def __init__(self) -> None:
        self.online = set[str]()
        self._silent_since = dict[str, float]()

    def note(self, responding: set[str], now: float) -> None:
        """Record the result of one request to all servers."""
        self._silent_since = {node: self._silent_since.get(node, now) for node in self.online - responding}
        self.online = responding | {node for node, since in self._silent_since.items() if now - since < SILENCE_S_MAX}


def migrate_topics(client: Client, service: str, show: Progress, *, force: bool) -> Answer:
    """Migrate unless that is done, and wait until the reachable servers use Kafka."""
    with Procedure.open(journal_file(client.home, PROCEDURE), MigrationRecord, SUBJECT, show) as procedure:
        return _Migration(client, service, procedure).run(force=force)


def abort_migration(client: Client, show: Progress) -> None:
    """Give up a migration that has not switched. The next attempt deletes the topics that were copied to Kafka."""

    def discard_copies(record: MigrationRecord) -> None:
        if topic_location.read(client.home).kafka is not None:
            raise Refused("cannot abort the migration: the topics are in Kafka", hint=f"run `{record.resume}`")
        shutil.rmtree(client.home / Layout.VOLUMES / "main" / record.service / "import.new", ignore_errors=True)

    with Procedure.open(journal_file(client.home, PROCEDURE), MigrationRecord, SUBJECT, show) as procedure:
        procedure.abort(discard_copies)


class _Migration:
    def __init__(self, client: Client, service: str, procedure: Procedure[MigrationRecord]) -> None:
        self._client, self._home, self._service, self._procedure = client, client.home, service, procedure
        self._data_dir = client.home / Layout.VOLUMES / "main" / service
        self._copied: Answer | None = None
        self._presence = Presence()

    def run(self, *, force: bool) -> Answer:
        state, command = self._advance(), f"hw topic migrate {self._service}"
        steps: dict[str, Callable[[], object]] = {}
        if (kafka := topic_location.read(self._home).kafka) is None:
            steps["copying"] = partial(self._copy, *self._check(state, force=force))
        elif kafka.service != self._service:
            raise Conflict(f"cannot migrate the topics: they are already in {kafka.service}")
        steps["switching"] = lambda: state.update(persist(self._switched, RETRY_TIMEOUT_S, self._report_wait))
        resume, abort = command + " --force" * force, f"{command} --abort"
        self._procedure.run(
            MigrationRecord(self._service, title="the topic migration", resume=resume, abort=abort), steps
        )
        offline = [server["node"] for server in state["servers"] if not server["reachable"]]
        return {
            "schema": "hw.topic-migration/1",
            "service": self._service,
            "copied": self._copied,
            "unconfirmed": offline + state["edges"],
        }

    def _copy(self, definition: Definition, member: ReplicaMember) -> None:
        with exclusive_change(self._home):
            self._copied = self._migrate(definition, member)

    def _advance(self, kafka: HostedKafka | None = None) -> MigrationShape:
        body = {"kafka": msgspec.to_builtins(kafka)}
        path = "/v1/nodes/topics/migration"
        state = self._client.fetch(MigrationShape, "POST", path, body, timeout_s=RETRY_TIMEOUT_S)
        self._presence.note({server["node"] for server in state["servers"] if server["reachable"]}, time.monotonic())
        return state

    def _report_wait(self, reason: Unavailable) -> None:
        self._procedure.report(f"waiting: {reason.message}")

    def _check(self, state: MigrationShape, *, force: bool) -> tuple[Definition, ReplicaMember]:
        definition = read_definitions(self._home).get(self._service)
        if definition is None or definition.removed or "KAFKA_BOOTSTRAP_SERVERS" not in definition.provision.env:
            hint = "declare `kafka: {use: kafka, nodes: [a, b, c]}` under `services:`, and run `hw apply`"
            raise NotFound(f"cannot find a replicated Kafka service named {self._service!r}", hint=hint)
        if self._client.fetch(Topics, "POST", "/v1/topics", timeout_s=RETRY_TIMEOUT_S)["engine"].startswith("kafka"):
            raise Refused("cannot migrate the topics: they are in an external cluster", hint="see `engines.streams`")
        location = topic_location.read(self._home)
        if location.role != "stores":
            raise Refused(
                f"cannot migrate the topics: {location.node} stores them", hint="run the command on that node"
            )
        member = next((member for member in definition.members if member.node == location.here), None)
        if member is None:
            hint = f"add {location.here} to its `nodes:`; you can replace that member after the migration"
            raise Refused(f"cannot migrate the topics: {self._service} has no member on this node", hint=hint)
        obstacles = [f"{server['node']}: {text}" for server in state["servers"] for text in server["obstacles"]]
        if obstacles and not force:
            hint = "resolve this, or accept it with --force; nothing was changed"
            raise Refused("\n  ".join(["cannot migrate the topics:", *obstacles]), hint=hint)
        return definition, member

    def _migrate(self, definition: Definition, member: ReplicaMember) -> Answer:
        kafka = HostedKafka(
            self._service, tuple(each.ports["port"] for each in definition.members), definition.revision
        )
        replicated.set_accounts(self._client, self._service, {*definition.accounts, kafka.account})
        replicated.wait(self._client, self._service, self._procedure.report)
        password = read_secret(str(self._home), admin_secret(self._service)) or ""
        with (
            connect(broker_endpoint(self._home, kafka.connection.url()), RETRY_TIMEOUT_S) as target,
            BrokerAdmin(member.ports["port"], password, RETRY_TIMEOUT_S) as admin,
        ):
            with connect(self._client.fetch(Topics, "GET", "/v1/topics")["bootstrap"]) as running:
                clear_target(self._home, target, running.persist(lambda: user_topics(running)))
            self._procedure.report(f"pausing the topics to copy {size(self._check_space())}; Ctrl-C resumes them")
            paused_at = time.monotonic()
            with self._paused() as source:
                copy = TopicCopy(source, admin, target)
                self._copy_records(copy, definition, member)
                groups = copy.copy_groups()
                self._advance(msgspec.structs.replace(kafka, former_ids=copy.finish()))
        self._procedure.report("switching the nodes to Kafka, which restarts the services and stages that use topics")
        records = sum(partition.records for partition in copy.copies.values())
        return {
            "topics": len(copy.topics),
            "records": records,
            "groups": groups,
            "pause_s": round(time.monotonic() - paused_at, 1),
        }

    def _check_space(self) -> int:
        shutil.rmtree(self._data_dir / "import.new", ignore_errors=True)
        needed = 0
        for path in (self._home / Layout.TOPICS).glob("*/*.log"):
            with suppress(FileNotFoundError):
                needed += path.stat().st_size
        if needed > shutil.disk_usage(self._data_dir).free:
            message = f"cannot migrate the topics: {self._data_dir} needs {size(needed)} of free space"
            raise Refused(message, hint="free some space, or shorten the retention; nothing was changed")
        return needed

    @contextmanager
    def _paused(self) -> Iterator[KafkaClient]:
        def stop_broker() -> None:
            if not self._advance()["paused"]:
                raise Unavailable("cannot pause the topics: the embedded broker is still running")

        with (self._home / Layout.MIGRATION_LOCK).open("wb") as lock:
            lock_file(lock)
            persist(stop_broker, RETRY_TIMEOUT_S)
            try:
                with private_broker(self._home) as source:
                    yield source
            except Error as error:
                error.hint = f"{error.hint}\nno record was lost; run the command again".lstrip()
                raise

    def _copy_records(self, copy: TopicCopy, definition: Definition, member: ReplicaMember) -> None:
        copy.stage(self._home, member.id, self._data_dir)
        if any(partition.end for partition in copy.copies.values()):
            self._procedure.report(f"restarting {self._service} on {member.node} to load the records")
            request = self._client.ask(
                "restart", [f"{definition.unit}@{member.node}"], force=len(definition.members) < REPLICAS
            )
            request = await_request(self._client, request)
            if request["status"] != "done":
                raise Error(f"cannot restart {self._service}: {request['result']}")
        else:
            shutil.rmtree(self._data_dir / "import")
        self._procedure.report("verifying and replicating the records")
        copy.verify()
        members = [each.id for each in definition.members]
        copy.replicate(members)
        while persist(lambda: copy.count_lagging(members), RETRY_TIMEOUT_S, self._report_wait):
            time.sleep(POLL_S)

    def _switched(self) -> MigrationShape:
        state = self._advance()
        unswitched = {server["node"] for server in state["servers"] if not server["switched"]}
        if pending := sorted(unswitched & self._presence.online):
            hint = "the topics are in Kafka, and the nodes keep trying; see `hw status`"
            raise Unavailable(f"the switch to Kafka is incomplete on {', '.join(pending)}", hint=hint)
        return state
