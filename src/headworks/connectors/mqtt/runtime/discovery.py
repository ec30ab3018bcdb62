"""Listens to a broker for `hw init --from`, and groups its topics by the fields of their messages.

A stage has one list of `fields`, and stores a missing one as a bad reading. So each kind of message needs its own
stage, with filters that match no other kind.
"""

import re
import time
from collections.abc import Collection, Hashable, Mapping, Sequence
from contextlib import closing
from urllib.parse import quote, urlencode, urlsplit

from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundDevice
from headworks.connectors.mqtt.declaration import FILTER_BYTES_MAX, SPARKPLUG_ROOT, filters_in, overlap, without_share
from headworks.connectors.mqtt.runtime.connection import MqttConnection, new_client_id
from headworks.errors import NotFound
from headworks.foundation.sizes import first_few, pluralize
from headworks.model.stage.specs import Address
from headworks.stage.transforms.field_proposal import proposed_fields
from headworks.streams.log.record_batch import Record

TOPICS_MAX = 2000
SAMPLES_MAX = 5  # of each topic
SAMPLED_BYTES_MAX = 16 << 20
Samples = Mapping[str, Sequence[Record]]  # by topic


def discover(request: DiscoveryRequest) -> Discovery:
    """See `connector_api/discovery.py`."""
    samples, is_complete = _listen(request.address, request.wait_s)
    if not samples:
        hint = "check the topic filter and the broker's access control list, or listen longer, as with `--wait 60`"
        raise NotFound(f"cannot find a message on {request.address.shown} within {request.wait_s:g} s", hint=hint)
    discovery = group_by_kind(request.address, samples, request.devices_max)
    if any(topic.startswith(f"{SPARKPLUG_ROOT}/") for topic in samples):
        advice = f"to read Sparkplug B, end the address with /{SPARKPLUG_ROOT}/#?format=sparkplug&rebirth=true"
        discovery = discovery._replace(warnings=[*discovery.warnings, advice])
    if is_complete:
        warning = f"listened for {request.wait_s:g} s; add any value that is sent less often to the stage's `fields`"
    else:
        warning = f"stopped listening after {pluralize(len(samples), 'topic')}; use a narrower topic filter"
    return discovery._replace(warnings=[warning, *discovery.warnings])


def _listen(address: Address, wait_s: float) -> tuple[Samples, bool]:
    """The first messages of each topic, and whether they stayed within the limits. Uses a temporary session."""
    samples = dict[str, list[Record]]()
    size_bytes = 0
    with closing(MqttConnection(address, new_client_id(), is_persistent=False)) as connection:
        connection.connect()
        for topics in filters_in(address.resource, address.options.get("also", "")):
            connection.subscribe(without_share(topics), 0)
        deadline = time.monotonic() + wait_s
        while (left_s := deadline - time.monotonic()) > 0:
            for record in connection.receive(left_s):
                topic = (record.key or b"").decode(errors="replace")
                if record.value and len(samples.get(topic, ())) < SAMPLES_MAX:
                    samples.setdefault(topic, []).append(record)
                    size_bytes += len(record.value)
                if len(samples) >= TOPICS_MAX or size_bytes >= SAMPLED_BYTES_MAX:
                    return samples, False
            connection.acknowledge()
    return samples, True


def group_by_kind(address: Address, samples: Samples, kinds_max: int) -> Discovery:
    """Pure. If all messages are of one kind, its stage keeps the requested filters."""
    kinds, unreadable = _topics_by_kind(samples)
    if len(kinds) == 1 and not unreadable:
        return Discovery([_device(samples, kinds[0], "", address.resource)])
    devices = list[FoundDevice]()
    taken = list[str]()
    omitted = [topic for topics in kinds[kinds_max:] for topic in topics]
    for topics in kinds[:kinds_max]:
        pattern = _pattern(topics)
        others = [*taken, *(samples.keys() - set(topics))]
        is_exclusive = pattern and "also" not in address.options and not any(overlap(pattern, it) for it in others)
        filters = _fitting(address, [pattern] if is_exclusive else topics)
        covered = [topic for topic in topics if any(overlap(topic, chosen) for chosen in filters)]
        omitted += sorted(set(topics).difference(covered))
        if filters:
            taken += filters
            devices.append(_device(samples, covered, _source(address, filters), pattern or topics[0]))
    warnings = []
    if unreadable:
        warnings.append(f"skipped topics whose payloads are not readable: {first_few(list(map(ascii, unreadable)))}")
    if omitted:
        warnings.append(f"skipped {first_few(omitted)}; to include them, use a narrower topic filter")
    return Discovery(devices, warnings)


def _topics_by_kind(samples: Samples) -> tuple[list[list[str]], list[str]]:
    """The groups of topics, beginning with the largest that have numbers, and the topics without any field."""
    kinds = dict[Hashable, list[str]]()
    numeric = set[str]()
    unreadable = []
    for topic, records in sorted(samples.items()):
        payload_format, entries, _ = proposed_fields(records)
        if not entries or not topic.isprintable():
            unreadable.append(topic)
            continue
        quantity = topic.rpartition("/")[2] if entries.keys() == {"value"} else ""  # as in `meter-1/power`
        kinds.setdefault((payload_format, frozenset(entries.items()), quantity), []).append(topic)
        if any(text.endswith(("float", "decimal")) for text in entries.values()):
            numeric.add(topic)
    return sorted(kinds.values(), key=lambda topics: (topics[0] not in numeric, -len(topics))), unreadable


def _pattern(topics: Sequence[str]) -> str:
    """The narrowest filter for all topics; empty if their numbers of levels differ."""
    levels = [topic.split("/") for topic in topics]
    if len(set(map(len, levels))) > 1:
        return ""
    return "/".join(names[0] if len(set(names)) == 1 else "+" for names in zip(*levels, strict=True))


def _fitting(address: Address, filters: Sequence[str]) -> list[str]:
    """As many filters as one address can hold. Only the first may have a comma."""
    share_bytes = len(_share(address).encode())
    fitting = list[str]()
    size_bytes = 0
    for topics in filters:
        needed_bytes = share_bytes + len(topics.encode()) + 1
        if size_bytes + needed_bytes <= FILTER_BYTES_MAX and not (fitting and "," in topics):
            fitting.append(topics)
            size_bytes += needed_bytes
    return fitting


def _share(address: Address) -> str:
    """The prefix of a shared subscription, if any."""
    return address.resource.removesuffix(without_share(address.resource))


def _source(address: Address, filters: Sequence[str]) -> str:
    """Several stages cannot share a client id."""
    first, *more = (_share(address) + topics for topics in filters)
    options = {name: value for name, value in address.options.items() if name not in ("also", "client_id")}
    if more:
        options["also"] = ",".join(more)
    query = urlencode(options, safe="/+$,", quote_via=quote)
    return f"{address.kind}://{urlsplit(address.place).netloc}/{quote(first, safe='/+$')}{query and '?'}{query}"


def _device(samples: Samples, topics: Collection[str], source: str, pattern: str) -> FoundDevice:
    """It is named after the last fixed level of its filter."""
    name = next((level for level in reversed(pattern.split("/")) if re.search(r"[^\W\d]", level)), "")
    messages = [record for topic in topics for record in samples[topic]]
    return FoundDevice(messages=messages, source=source, name=name, description=pluralize(len(topics), "topic"))
