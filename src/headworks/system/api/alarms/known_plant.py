"""Collects the names that the terms of a silence can refer to. Read next: `model/alarms/silence_terms.py`."""

import asyncio
from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from headworks.foundation.redact import Redactor
from headworks.model.alarms.alerts import Problem
from headworks.model.alarms.episodes import Episode
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.alarms.silence_terms import Plant, PlantDevice
from headworks.model.signals.devices import Labels, device_id, split_device_id
from headworks.names import on_node, unit_of
from headworks.system.api.context import ApiContext


async def known_plant(context: ApiContext) -> Plant:
    """The plant without secrets, which a pattern could otherwise guess.

    The devices and rules of other nodes are known from their last listing and from the history of alerts.
    """
    redactor = context.secrets.latest if context.secrets.is_fresh else await asyncio.to_thread(context.secrets.redactor)
    episodes = list((await context.alerts.current_episodes()).episodes.values())
    state, table, nodes = context.controller.state, context.unit_data.devices, context.nodes.peers.managed
    problems = [alert.problem for alert in state.alerts.values()]
    units = {*map(unit_of, state.instances), *(f"node:{node}" for node in nodes)}
    stages = [unit.stage for unit in state.spec.units.values() if unit.stage] if state.spec else []
    rules: dict[str, Collection[str]] = {
        stage.rule.name: table.topic_labels(stage.source).topics
        for stage in stages
        if stage.rule and stage.rule.notifies
    }
    indexes = {name: table.index(name, redactor) for name in table.stages}
    local = [
        (name, item.stage.header.topic, dict(item.labels), dict(item.redacted_keys)) for name, item in indexes.items()
    ]
    remote = [(node, device) for node in nodes for device in context.unit_data.last_seen.of(node)]

    def build() -> Plant:
        raised: list[Episode | Problem] = [*episodes, *problems]
        devices = list(_devices_of_alerts(raised, redactor))
        for name in {split_alarm_id(item.about)[0] for item in raised} - {""}:
            rules.setdefault(name, ())
        for stage, topic, labelled, redacted_keys in local:
            for stored_key, pairs in labelled.items():
                key = redacted_keys.get(stored_key, stored_key)
                devices.append(PlantDevice(key, device_id(stage, key), dict(pairs), topic))
        for node, device in remote:
            key = redactor.known(device.key)
            id = on_node(device_id(device.stage, key), node)
            devices.append(PlantDevice(key, id, _hidden(device.labels, redactor), device.shared_topic))
        alerts = [_hidden_problem(item, redactor) for item in problems]
        return Plant(alerts, [item for item in devices if item.key], rules, units, context.alerts.replication.node)

    return await asyncio.to_thread(build)


def _devices_of_alerts(alerts: Iterable[Episode | Problem], redactor: Redactor) -> Iterator[PlantDevice]:
    for stored_id, labels in {item.about: item.labels for item in alerts}.items():
        id = redactor.identifier(stored_id)
        yield PlantDevice(split_alarm_id(id)[1] or split_device_id(id)[1], id, _hidden(labels, redactor))


def _hidden_problem(problem: Problem, redactor: Redactor) -> Problem:
    if (group := problem.devices) is not None:
        group = replace(group, keys=tuple(map(redactor.known, group.keys)), prefix=redactor.known(group.prefix))
    return replace(
        problem, about=redactor.identifier(problem.about), labels=_hidden(problem.labels, redactor), devices=group
    )


def _hidden(labels: Labels, redactor: Redactor) -> Labels:
    return {name: redactor.known(value) for name, value in labels.items()}
