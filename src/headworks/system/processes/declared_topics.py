"""Creates the declared topics, in the embedded broker or in an external cluster.

Failed attempts are retried, with the reasons in `faults`. A declared topic that a client deletes is recreated. Each
schema version is stored in a file, so that `hw apply` can compare the next one with it.

Read next: `headworks/streams/client/topics.py` (declaring topics), `processes/broker.py` (locating the broker).
"""

import asyncio
import json
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from headworks.errors import Error, Refused
from headworks.foundation import disk_reserve
from headworks.foundation.durations import backoff_s
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.health.conditions import Condition, Kind, of_kind
from headworks.model.keys import PLATFORM_KEY
from headworks.model.records.record_schema import CONVERTED
from headworks.model.records.schema_versions import converters_for, parse_version
from headworks.model.specs import TopicSpec
from headworks.model.state import State
from headworks.streams.broker.problem_reports import damages, listener_problems, shortages
from headworks.streams.log.topic_settings import SCHEMA_BYTES_MAX
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
from headworks.system.processes.broker import Broker
lazy from headworks.streams.client.connect import ClusterAddress, LastingClient
lazy from headworks.streams.client.interface import KafkaClient
lazy from headworks.streams.client.replicas import Topic, single_copies, wrong_copies
lazy from headworks.streams.client.topics import declare
lazy from headworks.system.cluster.topics.hosted_topics import with_node_names

RETRY_S, RETRY_S_MAX = 0.1, 10.0
ATTEMPT_TIMEOUT_S = 1.0  # for one attempt to declare topics
TRIES_QUIET = 8  # about half a minute
LOCAL_POLL_S, REMOTE_POLL_S = 2.0, 5.0  # intervals of the check for deleted topics: local, and remote
LATE_NS = 100_000_000  # a directory modified this recently may change again without a new mtime
ROUNDS_MAX = 3
NAMES_MAX = 5
CHECK_RECORDS = "run `hw doctor records` for a full check and repair advice"
UNREACHABLE_FIX = (
    "start the Kafka cluster, or correct its address, credentials or certificates in `engines: {streams: …}`; "
    "producers block until then"
)
HOSTED_FIX = "start its members (`hw service ls`); if most are lost for good, see `hw service recover`"
PORT_FIX = (
    "stop the program that uses the port, or choose another port: `engines: {streams: 'embedded://127.0.0.1:9092'}`"
)
SHORTAGE_FIX = "raise the open file limit (`ulimit -n`, or LimitNOFILE under systemd), then hw down; hw up"
LISTENER_FIX = "resolve the problem, or correct `broker:` in platform.yaml"
REMOVED = "the topic was deleted and is being recreated"


def keep_schemas(home: Path, topics: Mapping[str, TopicSpec]) -> None:
    """Store each applied schema version, for comparison with the next one."""
    for topic in topics.values():
        if topic.schema is not None:
            file = home / Layout.TOPIC_SCHEMAS / topic.name / f"{topic.schema.version}.json"
            if not _stored_schema(file):
                file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                disk_reserve.replace(file, topic.schema.text.encode(), durable=True)


def _stored_schema(file: Path) -> str:
    """Return an applied schema; empty if the file is missing or corrupt."""
    try:
        text = file.read_text()
        return text if isinstance(json.loads(text), dict) else ""
    except FileNotFoundError, ValueError:
        return ""


def with_converted_schemas(home: Path, topic: TopicSpec) -> TopicSpec:
    """Return the topic with the schemas of all versions that its readers convert, as producers may still write them.

    If they exceed the size limit of a setting, the oldest are omitted, and only readers validate those records.
    """
    schema = topic.schema
    if schema is None or not schema.convert:
        return topic
    files = (home / Layout.TOPIC_SCHEMAS / topic.name).glob("*.json")
    stored = {file.stem: _stored_schema(file) for file in files if converters_for(file.stem, schema.convert)}
    converted = {**dict.fromkeys(schema.convert, ""), **stored}
    for version in ("", *sorted(stored, key=lambda name: parse_version(name) or (0, 0))):
        if version:
            converted[version] = ""
        document = {**json.loads(schema.text), CONVERTED: converted}
        text = json.dumps(document, separators=(",", ":"), ensure_ascii=False)
        if len(text.encode()) <= SCHEMA_BYTES_MAX:
            return replace(topic, schema=replace(schema, text=text))
    return topic


def topics_trouble(conditions: Iterable[Condition]) -> str:
    """Join the conditions of kind `topics` into a string with one line per reason."""
    failures = of_kind(conditions, Kind.TOPICS)
    lines = [line for condition in failures for line in condition.details or (condition.text,)]
    return "\n".join([*lines, *{condition.fix for condition in failures} & {CHECK_RECORDS}])


class DeclaredTopics:
    """Reconciles the topics with their declarations."""

    def __init__(self, home: Path, controller: Controller, broker: Broker) -> None:
        self._home, self._controller, self._broker = home, controller, broker
        self.faults: dict[str, str] = {}  # by topic: how it differs from its declaration
        self.away = ""  # why an external cluster is unavailable
        self._responding_engine = ""  # the engine that last responded
        self._leaderless: list[str] = []  # topics of an external cluster
        self._replica_mismatches: dict[str, str] = {}  # by topic of an external cluster: its unexpected replica count
        self.single_copies: list[str] = []  # topics that one broker failure could destroy
        self._failed_attempts = 0  # consecutive failures
        self._done: tuple[ClusterAddress, Mapping[str, TopicSpec]] = (
            "",
            {},
        )  # the broker, and the topics declared in it
        self._topic_ids: dict[str, str] = {}  # IDs of the declared topics, as last seen
        self._listed_ns = 0  # last observed mtime of the topic settings directory
        self._clients: LastingClient | None = None
        self._location = broker.topic_place.role, broker.topic_place.node
        self._wake = asyncio.Event()
        controller.on_commit.append(self._on_commit)
        broker.process.on_up.append(self._wake.set)
        broker.on_moved.append(self._on_moved)

    @property
    def specs(self) -> dict[str, TopicSpec]:
        """The topics of the applied configuration."""
        spec = self._controller.state.spec
        return spec.topics if spec is not None else {}

    @property
    def cluster(self) -> str:
        """The state of an external cluster: `asked` until the first attempt ends, then `reached` or `away`.

        Also applies to another node that stores the topics, once they are needed.
        """
        if self._broker.is_elsewhere and self._broker.state != "off":
            return "away" if self._broker.away else "reached" if self._broker.state == "external" else "asked"
        if not self._broker.external:
            return ""
        return "away" if self.away else "reached" if self._responding_engine == self._broker.engine else "asked"

    @property
    def is_pending(self) -> bool:
        """Whether topics of the applied configuration have yet to be created or changed."""
        return bool(self.specs) and self._done[1] != self.specs

    def _on_moved(self) -> None:
        """Reset the state after a move, since the same address may now lead to a broker with different topics."""
        location = self._broker.topic_place
        if (location.role, location.node) != self._location:
            self._location, self._done, self._topic_ids, self._listed_ns = (
                (location.role, location.node),
                ("", {}),
                {},
                0,
            )
        self._wake.set()

    def _on_commit(self, state: State, keys: set[str]) -> None:
        if PLATFORM_KEY in keys:
            self._wake.set()

    async def follow(self) -> None:
        """Reconcile after each change and periodically, until cancelled."""
        await repeat(self._turn, self._wake)

    async def _turn(self) -> float | None:
        """Reconcile once, and return the delay before the next check."""
        if not self.specs:
            self.faults, self._topic_ids, self._done = {}, {}, ("", {})
            self._replica_mismatches, self.single_copies = {}, []
            if not self._broker.external:
                self.away = ""
                return None
        # Wait until the broker is ready: another program on its port might never respond.
        if self._controller.state.shutting_down or self._broker.state not in ("up", "external"):
            return None
        return await self._declare()

    async def _declare(self) -> float:
        """Declare the topics once per configuration, and again if they were deleted."""
        specs = self.specs
        try:
            address = await asyncio.to_thread(self._broker.place)
        except Refused as error:  # a password cannot be read
            self.away = error.message
            return REMOTE_POLL_S
        if not specs:  # units may still use undeclared topics in that cluster
            return await asyncio.to_thread(self._probe_cluster, address)
        pending, others = specs, dict[str, str]()
        if (address, specs) == self._done:
            removed = await asyncio.to_thread(self._removed, address)
            if not removed:
                return REMOTE_POLL_S if self._broker.is_remote else LOCAL_POLL_S
            pending = {name: specs[name] for name in removed}
            others = {name: fault for name, fault in self.faults.items() if name not in pending}
            self.faults = {**others, **dict.fromkeys(pending, REMOVED)}
            log(f"recreating declared topics that were deleted: {', '.join(removed)}")
        try:
            faults, ids = await asyncio.to_thread(self._declare_now, address, pending)
        except Error as error:
            self._failed_attempts, self._listed_ns = self._failed_attempts + 1, 0
            late = error.detail.get("topics")  # the others are as declared
            if late is None:
                self._note_unreachable(error)
            else:
                self._note_reachable()
            if self._failed_attempts >= TRIES_QUIET and not self.away:  # a broker that is just starting is no fault
                self.faults = {**others, **(late or dict.fromkeys(pending, error.message))}
            return backoff_s(self._failed_attempts, RETRY_S, RETRY_S_MAX)
        self._failed_attempts = 0
        self._note_reachable()
        self.faults = {**others, **faults}
        self._topic_ids = {
            **{name: self._topic_ids[name] for name in self._topic_ids.keys() & specs.keys() - pending},
            **ids,
        }
        self._done = (address, specs)
        for name, fault in faults.items():
            log(f"topic {name} does not match its declaration: {fault}")
        return LOCAL_POLL_S

    def _declare_now(
        self, address: ClusterAddress, topics: Mapping[str, TopicSpec]
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Declare topics, and return the mismatches and the IDs of the existing ones. Blocks.

        Clients may create or delete topics concurrently, so those whose ID changed during a round are checked again.
        """
        keep_schemas(self._home, topics)
        faults, remaining = dict[str, str](), dict(topics)
        declared = self._done[1] if self._done[0] == address else {}
        work = partial(declare, embedded=not self._broker.external, before=declared)
        with self._client().at(address) as cluster:
            existing = self._topic_identities(cluster)
            for _ in range(ROUNDS_MAX):
                before, specs = existing, [with_converted_schemas(self._home, spec) for spec in remaining.values()]
                mismatches = cluster.persist(partial(work, cluster, specs))
                faults = {name: fault for name, fault in faults.items() if name not in remaining} | mismatches
                existing = self._topic_identities(cluster)
                remaining = {
                    name: spec for name, spec in remaining.items() if before.get(name, "") != existing.get(name)
                }
                if not remaining:
                    break
        ids = {name: existing.get(name, "") for name in topics}
        return faults, {name: topic_id for name, topic_id in ids.items() if topic_id or name not in faults}

    def _removed(self, address: ClusterAddress) -> list[str]:
        """Return the declared topics that were deleted or replaced. Blocks.

        The local broker is queried only if the topic settings directory has changed.
        """
        listed_ns = 0
        if not self._broker.is_remote:
            with suppress(OSError):
                listed_ns = (self._home / Layout.TOPIC_SETTINGS).stat().st_mtime_ns
            if listed_ns == self._listed_ns:
                return []
        try:
            with self._client().at(address) as cluster:
                existing = self._topic_identities(cluster)
        except Error as error:
            self._note_unreachable(error)
            return []
        self._note_reachable()
        self._listed_ns = listed_ns if time.time_ns() - listed_ns > LATE_NS else 0
        return sorted(name for name, topic_id in self._topic_ids.items() if existing.get(name) != topic_id)

    def _probe_cluster(self, address: ClusterAddress) -> float:
        """Check that the cluster responds, and return the delay before the next check. Blocks."""
        try:
            with self._client().at(address) as cluster:
                self._note_leaders(cluster.persist(lambda: cluster.topics(None if self._is_hosted else [])))
        except Error as error:
            self._note_unreachable(error)
        else:
            self._note_reachable()
        return REMOTE_POLL_S

    def _topic_identities(self, cluster: KafkaClient) -> dict[str, str]:
        """Return the ID of each existing topic, which distinguishes it from a recreated one."""
        topics = cluster.persist(cluster.topics)
        if self._broker.external:
            specs = self.specs.values()
            self._note_leaders(topics)
            self._replica_mismatches = wrong_copies(specs, topics)
            self.single_copies = single_copies(specs, topics, cluster.node_ids)
        return {name: str(topic.id) for name, topic in topics.items()}

    def _client(self) -> LastingClient:
        self._clients = self._clients or LastingClient(ATTEMPT_TIMEOUT_S)
        return self._clients

    @property
    def _is_hosted(self) -> bool:
        return self._broker.engine == self._broker.topic_place.kafka_url

    def _note_leaders(self, topics: Mapping[str, Topic]) -> None:
        """The undeclared topics of someone else's cluster are not this platform's concern."""
        names = topics.keys() if self._is_hosted else topics.keys() & self.specs.keys()
        self._leaderless = sorted(name for name in names if any(part.leader < 0 for part in topics[name].partitions))

    def _note_reachable(self) -> None:
        names = self._leaderless if self._broker.external else []
        listed = ", ".join(names[:NAMES_MAX]) + " and more" * (len(names) > NAMES_MAX)
        self.away = listed and f"the Kafka cluster has partitions without a leader in {listed}"
        self._responding_engine = self._broker.engine

    def _note_unreachable(self, error: Error) -> None:
        if self._broker.external:
            self.away = f"the Kafka cluster is unreachable: {error.message.removeprefix('cannot reach ')}"
        if (kafka := self._broker.topic_place.kafka) and self._is_hosted:
            self.away = with_node_names(self._home, kafka, self.away)

    def trouble(self) -> str:
        """Return why topics cannot be used as declared, one line per reason. Reads files."""
        return topics_trouble(self._failures())

    def conditions(self) -> Iterator[Condition]:
        """The problems of the broker and of the declared topics. Reads files."""
        yield from self._failures()
        if warning := self.warning():
            yield Condition("warnings:topics", warning, command="hw topic ls", kind=Kind.TOPICS_WARNING)

    def _failures(self) -> Iterator[Condition]:
        failure = partial(Condition, command="hw topic ls", kind=Kind.TOPICS)
        if self.away:
            fix = HOSTED_FIX if self._is_hosted else UNREACHABLE_FIX
            yield failure("topics:cluster", self.away, fix, cluster_wide=True, failed=True, halts=True)
            return
        if problem := self._broker.trouble():
            logs = "hw node ls" if self._broker.is_elsewhere else f"tail {self._home}/{Layout.BROKER_LOG}"
            yield failure("topics:broker", problem, PORT_FIX if "in use" in problem else logs, failed=True, halts=True)
            return
        damage = {} if self._broker.is_remote else damages(self._home)
        for name, fault in self.faults_now().items():
            if name not in damage:
                fix = f"correct the declaration; `hw topic describe {name}` shows the actual settings"
                yield failure(f"topics:{name}", f"topic {name} does not match its declaration: {fault}", fix)
        for partition, cause in damage.items():
            yield failure(f"topics:{partition}", f"{partition} is corrupt: {cause}", CHECK_RECORDS)
        if self._broker.state == "up" and (lines := shortages(self._home)):
            details = tuple(f"the broker is low on resources: {line}" for line in lines)
            yield failure("topics:broker", "; ".join(details), SHORTAGE_FIX, details=details)
        if self._broker.state == "up" and (lines := listener_problems(self._home)):
            details = tuple(f"broker password authentication: {line}" for line in lines)
            yield failure("topics:listener", "; ".join(details), LISTENER_FIX, details=details)

    def warning(self) -> str:
        """Return a warning about topics that are usable but at risk; empty if there is none."""
        specs = self.specs if self._broker.external else {}  # they may have changed since the last response
        single = [name for name in self.single_copies if name in specs and specs[name].replicas is None]
        if not single:
            return self._broker.warning()
        first, *more = single
        subject = f"{first} and {len(more)} more have" if more else f"{first} has"
        return f"{subject} only one replica, so a broker failure can lose data; see `hw topic replicas {first}`"

    def faults_now(self) -> dict[str, str]:
        """Return `faults`, plus wrong replica counts or the topics deleted since the last check."""
        if self._broker.is_remote:
            faults = {**self._replica_mismatches, **self.faults}
            return {name: fault for name, fault in faults.items() if name in self.specs}
        if (self._broker.bootstrap(), self.specs) != self._done:
            return self.faults
        removed = [
            name for name in self._topic_ids if not (self._home / Layout.TOPIC_SETTINGS / f"{name}.json").exists()
        ]
        return {**dict.fromkeys(removed, REMOVED), **self.faults}
