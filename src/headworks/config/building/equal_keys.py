"""Refuses an app whose nodes can send equal keys to a shared topic, unless that topic sets `per_node`.

Only its author knows whether such keys are one device or several. For the keys of other apps, and of programs that
write beside a stage, see `streams/broker/origins.py` and `signals/mixed_keys.py`.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Set

from headworks.config.building.declared import Declared
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.lists.node_lists import ASSIGNED
from headworks.connector_api.registry import SOURCES, parse_with_placeholders
from headworks.model.cluster.placement import may_move
from headworks.model.specs import TopicSpec, UnitSpec
from headworks.model.stage.specs import BY_NODE, SHARED, is_topic, without_topic_options

_EVERY = "*"  # in place of a node's name
_NAME_OPTION = re.compile(r"[?&]name=([^&]+)")
_NEW_KEY = re.compile(r"\bas\s+\W?key\b", re.IGNORECASE)


def check_equal_keys(
    units: Collection[tuple[Declared, UnitSpec]], topics: Mapping[str, TopicSpec], unseen: Set[str]
) -> None:
    """`unseen` are the topics whose declaration this server will not get, because it runs no unit of the app."""
    stages = [unit for _, unit in units if unit.stage and _node_of(unit)]
    senders = defaultdict[str, list[tuple[Declared, UnitSpec]]](list)
    for declared, unit in units:
        for target in map(without_topic_options, unit.stage.targets if unit.stage and _node_of(unit) else ()):
            if target.startswith(f"{SHARED}:") and is_topic(name := target.partition(":")[2]):
                senders[name].append((declared, unit))
    for name, own in senders.items():
        topic, declared = topics.get(name, TopicSpec(name)), own[0][0]
        if topic.per_node and name in unseen:
            message = f"`per_node` has no effect on `{name}`, because no unit of the app runs on this server"
            declared.refuse(("to",), message, f"move the declaration of `{name}` to the servers' platform.yaml")
        elif not (topic.per_node or topic.common_keys) and (keys := _equal_keys([unit for _, unit in own], stages)):
            hint = (
                f"if these are different devices, declare `{name}: {{per_node: true}}` under `topics` in the servers' "
                "platform.yaml, or put ${node} in their names\n"
                "if a key is the same device on every node, or never occurs on two, declare `per_node: false`"
            )
            declared.refuse(("to",), f"several nodes can send {keys} to `{name}`, which would mix their readings", hint)


def _node_of(unit: UnitSpec) -> str:
    """Empty for a unit that uses the cluster's topics, and whose records therefore have no origin."""
    if unit.node is None or may_move(unit.node):
        return ""
    return unit.node.names[0] if len(unit.node.names) == 1 else _EVERY


def _are_several(nodes: Set[str]) -> bool:
    return len(nodes) > 1 or _EVERY in nodes


def _equal_keys(senders: Collection[UnitSpec], stages: Collection[UnitSpec]) -> str:
    """An example for the message, or an empty string if all keys are known to differ."""
    if not _are_several(set(map(_node_of, senders))):
        return ""
    nodes = defaultdict[str | None, set[str]](set)
    for sender in senders:
        for key, node in _sent_keys(sender, _node_of(sender), stages):
            nodes[key].add(node)
    if None in nodes:
        return "equal keys"
    key = next((key for key in nodes if key and BY_NODE not in key and _are_several(nodes[key])), "")
    return "equal keys" if "${" in key else key and f"the key `{key}`"


def _sent_keys(unit: UnitSpec, node: str, stages: Collection[UnitSpec]) -> Iterator[tuple[str | None, str]]:
    """The keys of a stage's results, each with its node. None stands for any keys that the files do not state."""
    stage = unit.stage
    assert stage is not None
    node = _node_of(unit) if node == _EVERY else node
    source = without_topic_options(stage.source)
    if stage.program or stage.plugin or "key" in dict(stage.fields) or _NEW_KEY.search(stage.sql):
        yield None, node
    elif stage.devices:
        is_assigned = stage.node_lists is not None and stage.node_lists.devices_by == BY_NODE
        yield from ((row["name"], row[ASSIGNED] if is_assigned else node) for row in unpack(stage.devices))
    elif is_topic(source):
        others = [other for other in stages if other is not unit]
        near = (other for other in others if node == _EVERY or _node_of(other) in (node, _EVERY))
        writers = [other for other in near if other.stage and source in other.stage.target_topics]
        for writer in writers:
            yield from _sent_keys(writer, node, others)
        if not writers:
            yield None, node
    elif SOURCES[parse_with_placeholders(source).kind].hosts:  # a poller of one device
        option = _NAME_OPTION.search(source)
        yield option[1] if option else unit.name, node
    else:
        yield None, node
