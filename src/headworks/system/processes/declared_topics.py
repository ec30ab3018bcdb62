"""Declared topics: creates the topics of the configuration, in the embedded broker or in an external cluster.

Failed attempts are repeated, and `faults` has the reasons meanwhile. Clients may delete topics; declared ones are then
created again. Each version of a schema is stored in a file, so that `hw apply` can compare the next one with it.

Read next: `headworks/streams/client/topics.py` (how topics are declared), `processes/broker.py` (where they are).
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from headworks import disk_reserve
from headworks.durations import backoff_s
from headworks.errors import Error, Refused
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.conditions import Condition, Kind, of_kind
from headworks.model.keys import PLATFORM_KEY
from headworks.model.record_schema import CONVERTED
from headworks.model.schema_versions import converters_for, ordered
from headworks.model.specs import TopicSpec
from headworks.model.state import State
from headworks.streams.broker.problem_reports import damages, listener_problems, shortages
from headworks.streams.log.topic_settings import SCHEMA_BYTES_MAX
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
from headworks.system.processes.broker import Broker

if TYPE_CHECKING:
    from headworks.streams.client.connect import ClusterAddress, LastingClient
    from headworks.streams.client.interface import KafkaClient

AGAIN_S, AGAIN_S_MAX = 0.1, 10.0
PATIENCE_S = 1.0  # for one try to declare topics
TRIES_QUIET = 8  # about half a minute
LOOK_S, ASK_S = 2.0, 5.0  # how often we look whether declared topics are still there: in our folder, and elsewhere
LATE_NS = 100_000_000  # a folder that was changed so recently may change again without another time
ROUNDS_MAX = 3
CHECK_RECORDS = "run `hw doctor records` for a full check and repair advice"
AWAY_FIX = (
    "start the Kafka cluster, or correct its address, credentials or certificates in `engines: {streams: …}`; "
    "producers block until then"
)
PORT_FIX = (
    "stop the program that uses the port, or choose another port: `engines: {streams: 'embedded://127.0.0.1:9092'}`"
)
SHORTAGE_FIX = "raise the open file limit (`ulimit -n`, or LimitNOFILE under systemd), then hw down; hw up"
LISTENER_FIX = "resolve the problem, or correct `broker:` in platform.yaml"
REMOVED = "the topic was deleted and is being recreated"


def keep_schemas(home: Path, topics: Mapping[str, TopicSpec]) -> None:
    """Remember each version of a schema that was ever applied: the next one is compared with it."""
    for topic in topics.values():
        if topic.schema is not None:
            file = home / Layout.TOPIC_SCHEMAS / topic.name / f"{topic.schema.version}.json"
            if not _stored_schema(file):
                file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                disk_reserve.replace(file, topic.schema.text.encode(), durable=True)


def _stored_schema(file: Path) -> str:
    """The text of an applied schema; empty if the file is missing or damaged."""
    try:
        text = file.read_text("utf-8")
        return text if isinstance(json.loads(text), dict) else ""
    except (FileNotFoundError, ValueError):
        return ""


def with_converted_schemas(home: Path, topic: TopicSpec) -> TopicSpec:
    """The topic with the schemas of all versions that its readers convert, since programs may go on writing them. If
    they are too large for a setting, the oldest are left out, and readers alone compare those records.
    """
    schema = topic.schema
    if schema is None or not schema.convert:
        return topic
    files = (home / Layout.TOPIC_SCHEMAS / topic.name).glob("*.json")
    known = {file.stem: _stored_schema(file) for file in files if converters_for(file.stem, schema.convert)}
    converted = {**dict.fromkeys(schema.convert, ""), **known}
    for version in ("", *sorted(known, key=lambda one: ordered(one) or (0, 0))):
        if version:
            converted[version] = ""
        told = {**json.loads(schema.text), CONVERTED: converted}
        text = json.dumps(told, separators=(",", ":"), ensure_ascii=False)
        if len(text.encode()) <= SCHEMA_BYTES_MAX:
            return replace(topic, schema=replace(schema, text=text))
    return topic


def topics_trouble(conditions: Iterable[Condition]) -> str:
    """The conditions of the kind `topics` as one text, with a line for each reason."""
    failures = of_kind(conditions, Kind.TOPICS)
    lines = [line for condition in failures for line in condition.details or (condition.text,)]
    return "\n".join([*lines, *{condition.fix for condition in failures} & {CHECK_RECORDS}])


class DeclaredTopics:
    """Keeps the topics as they are declared."""

    def __init__(self, home: Path, controller: Controller, broker: Broker) -> None:
        self._home, self._controller, self._broker = home, controller, broker
        self.faults: dict[str, str] = {}  # by topic: why it is not as declared
        self.away = ""  # why an external cluster cannot be used
        self._answered = ""  # the engine that has answered
        self._wrong_copies: dict[str, str] = {}  # in a cluster, by topic: how many copies it has
        self.single_copies: list[str] = []  # topics that would be gone with one node of a cluster
        self._tries = 0  # in a row and in vain
        self._done: tuple[ClusterAddress, Mapping[str, TopicSpec]] = ("", {})  # where, and what was declared there
        self._made: dict[str, str] = {}  # the ids of declared topics that are, or were, there
        self._listed_ns = 0  # when the folder of topics had changed last, as we saw it
        self._clients: LastingClient | None = None
        self._where = broker.topic_place.role, broker.topic_place.node
        self._wake = asyncio.Event()
        controller.on_commit.append(self._committed)
        broker.process.on_up.append(self._wake.set)
        broker.on_moved.append(self._moved)

    @property
    def specs(self) -> dict[str, TopicSpec]:
        """Those of the applied configuration."""
        spec = self._controller.state.spec
        return spec.topics if spec is not None else {}

    @property
    def cluster(self) -> str:
        """Of an external cluster: `asked` until the first attempt is over, then `reached` or `away`. The same of
        another node with the topics, once they are needed.
        """
        if self._broker.is_elsewhere and self._broker.state != "off":
            return "away" if self._broker.away else "reached" if self._broker.state == "external" else "asked"
        if not self._broker.external:
            return ""
        return "away" if self.away else "reached" if self._answered == self._broker.engine else "asked"

    @property
    def is_pending(self) -> bool:
        """Whether topics of the applied configuration have yet to be created or changed."""
        return bool(self.specs) and self._done[1] != self.specs

    def _moved(self) -> None:
        """The same address may lead to another broker now, which has other topics."""
        place = self._broker.topic_place
        if (place.role, place.node) != self._where:
            self._where, self._done, self._made, self._listed_ns = (place.role, place.node), ("", {}), {}, 0
        self._wake.set()

    def _committed(self, state: State, keys: set[str]) -> None:
        if PLATFORM_KEY in keys:
            self._wake.set()

    async def follow(self) -> None:
        """Look after each change, and now and then; ends by being cancelled."""
        await repeat(self._turn, self._wake)

    async def _turn(self) -> float | None:
        """One look; how long until the next one if nothing happens."""
        if not self.specs:
            self.faults, self._made, self._done = {}, {}, ("", {})
            self._wrong_copies, self.single_copies = {}, []
            if not self._broker.external:
                self.away = ""
                return None
        # Not before the broker is ready: another program on its port might never answer.
        if self._controller.state.shutting_down or self._broker.state not in ("up", "external"):
            return None
        return await self._declare()

    async def _declare(self) -> float:
        """Bring topics to what is declared, once for each configuration; those that were removed once more."""
        specs = self.specs
        try:
            place = await asyncio.to_thread(self._broker.place)
        except Refused as error:  # a password cannot be read
            self.away = error.message
            return ASK_S
        if not specs:  # units may use topics of others there
            return await asyncio.to_thread(self._reach, place)
        wanted, others = specs, dict[str, str]()
        if (place, specs) == self._done:
            removed = await asyncio.to_thread(self._removed, place)
            if not removed:
                return ASK_S if self._broker.is_remote else LOOK_S
            wanted = {name: specs[name] for name in removed}
            others = {name: fault for name, fault in self.faults.items() if name not in wanted}
            self.faults = {**others, **dict.fromkeys(wanted, REMOVED)}
            log(f"recreating declared topics that were deleted: {', '.join(removed)}")
        try:
            faults, made = await asyncio.to_thread(self._declare_now, place, wanted)
        except Error as error:
            self._tries, self._listed_ns = self._tries + 1, 0
            late = error.detail.get("topics")  # the others are as declared
            if late is None:
                self._note_away(error)
            else:
                self._note_answer()
            if self._tries >= TRIES_QUIET and not self.away:  # a broker that is just starting is no fault
                self.faults = {**others, **(late or dict.fromkeys(wanted, error.message))}
            return backoff_s(self._tries, AGAIN_S, AGAIN_S_MAX)
        self._tries = 0
        self._note_answer()
        self.faults = {**others, **faults}
        self._made = {**{name: self._made[name] for name in self._made.keys() & specs.keys() - wanted}, **made}
        self._done = (place, specs)
        for name, fault in faults.items():
            log(f"topic {name} does not match its declaration: {fault}")
        return LOOK_S

    def _declare_now(
        self, place: ClusterAddress, topics: Mapping[str, TopicSpec]
    ) -> tuple[dict[str, str], dict[str, str]]:
        """In a thread: what is not as declared, and the ids of what is there. Clients may make or remove topics at the
        same time, so those that were not there from the beginning to the end are looked at once more.
        """
        from headworks.streams.client.topics import declare

        keep_schemas(self._home, topics)
        faults, left = dict[str, str](), dict(topics)
        declared = self._done[1] if self._done[0] == place else {}
        work = partial(declare, embedded=not self._broker.external, before=declared)
        with self._lasting().at(place) as cluster:
            there = self._topic_identities(cluster)
            for _ in range(ROUNDS_MAX):
                before, specs = there, [with_converted_schemas(self._home, spec) for spec in left.values()]
                found = cluster.persist(partial(work, cluster, specs))
                faults = {name: fault for name, fault in faults.items() if name not in left} | found
                there = self._topic_identities(cluster)
                left = {name: spec for name, spec in left.items() if before.get(name, "") != there.get(name)}
                if not left:
                    break
        made = {name: there.get(name, "") for name in topics}
        return faults, {name: known for name, known in made.items() if known or name not in faults}

    def _removed(self, place: ClusterAddress) -> list[str]:
        """In a thread: declared topics that were there, and are gone or others now. Our own broker is asked only when
        the folder where topics are described has changed.
        """
        listed_ns = 0
        if not self._broker.is_remote:
            with suppress(OSError):
                listed_ns = (self._home / Layout.TOPIC_SETTINGS).stat().st_mtime_ns
            if listed_ns == self._listed_ns:
                return []
        try:
            with self._lasting().at(place) as cluster:
                there = self._topic_identities(cluster)
        except Error as error:
            self._note_away(error)
            return []
        self._note_answer()
        self._listed_ns = listed_ns if time.time_ns() - listed_ns > LATE_NS else 0
        return sorted(name for name, known in self._made.items() if there.get(name) != known)

    def _reach(self, place: ClusterAddress) -> float:
        """In a thread: whether the cluster answers; how long until the next look."""
        try:
            with self._lasting().at(place) as cluster:
                cluster.persist(lambda: cluster.topics([]))
        except Error as error:
            self._note_away(error)
        else:
            self._note_answer()
        return ASK_S

    def _topic_identities(self, cluster: KafkaClient) -> dict[str, str]:
        """The topics that there are, each with what tells it from another one of its name."""
        from headworks.streams.client.replicas import single_copies, wrong_copies

        there = cluster.persist(cluster.topics)
        if self._broker.external:
            specs = self.specs.values()
            self._wrong_copies = wrong_copies(specs, there)
            self.single_copies = single_copies(specs, there, cluster.node_ids)
        return {name: str(one.id) for name, one in there.items()}

    def _lasting(self) -> LastingClient:
        from headworks.streams.client.connect import LastingClient

        self._clients = self._clients or LastingClient(PATIENCE_S)
        return self._clients

    def _note_answer(self) -> None:
        self.away, self._answered = "", self._broker.engine

    def _note_away(self, error: Error) -> None:
        if self._broker.external:
            self.away = f"the Kafka cluster is unreachable: {error.message.removeprefix('cannot reach ')}"

    def trouble(self) -> str:
        """Why topics cannot be used as declared, a line for each reason; empty when all is well. Reads files."""
        return topics_trouble(self._failures())

    def conditions(self) -> Iterator[Condition]:
        """The problems of the broker and of the declared topics. Reads files."""
        yield from self._failures()
        if warning := self.warning():
            yield Condition("warnings:topics", warning, command="hw topic ls", kind=Kind.TOPICS_WARNING)

    def _failures(self) -> Iterator[Condition]:
        failure = partial(Condition, command="hw topic ls", kind=Kind.TOPICS)
        if self.away:
            yield failure("topics:cluster", self.away, AWAY_FIX, cluster_wide=True, failed=True, halts=True)
            return
        if trouble := self._broker.trouble():
            logs = "hw node ls" if self._broker.is_elsewhere else f"tail {self._home}/{Layout.BROKER_LOG}"
            yield failure("topics:broker", trouble, PORT_FIX if "in use" in trouble else logs, failed=True, halts=True)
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
        """What may go wrong with the topics of a cluster; empty when there is nothing to tell."""
        specs = self.specs if self._broker.external else {}  # they may have changed since the cluster last answered
        single = [name for name in self.single_copies if name in specs and specs[name].replicas is None]
        if not single:
            return self._broker.warning()
        first, *more = single
        named = f"{first} and {len(more)} more have" if more else f"{first} has"
        return f"{named} only one replica, so a broker failure can lose data; see `hw topic replicas {first}`"

    def faults_now(self) -> dict[str, str]:
        """With what was removed since we looked last."""
        if self._broker.is_remote:
            found = {**self._wrong_copies, **self.faults}
            return {name: fault for name, fault in found.items() if name in self.specs}
        if (self._broker.bootstrap(), self.specs) != self._done:
            return self.faults
        removed = [name for name in self._made if not (self._home / Layout.TOPIC_SETTINGS / f"{name}.json").exists()]
        return {**dict.fromkeys(removed, REMOVED), **self.faults}
