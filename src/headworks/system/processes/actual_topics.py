"""Looks up the actual retention of topics, before a declaration replaces it."""

import asyncio
import json
from collections.abc import Collection
from pathlib import Path

from headworks.config.differences.adopted_topics import ActualTopics
from headworks.errors import Error
from headworks.home import Layout
from headworks.model.specs import DEFAULT_RETENTION_S, TopicSpec
lazy from headworks.streams.client.connect import connect
lazy from headworks.system.processes.broker import Broker

LINK_TIMEOUT_S, REQUEST_TIMEOUT_S = 5.0, 2.0
LOOKUP_ERRORS = (Error, OSError, ValueError, LookupError, TypeError)  # includes timeouts and corrupt metadata


async def actual_topics(home: str, broker: Broker, names: Collection[str]) -> ActualTopics:
    """Describe the existing topics among `names`. The local broker is not started for this."""
    if not names:
        return {}
    try:
        if not broker.is_remote:
            return await asyncio.to_thread(topics_in_files, Path(home), set(names))
        if broker.state == "off":
            async with asyncio.timeout(LINK_TIMEOUT_S):
                await broker.come_up()
        return await asyncio.to_thread(_from_broker, broker, set(names))
    except LOOKUP_ERRORS:
        return dict.fromkeys(names)


def topics_in_files(home: Path, names: set[str]) -> ActualTopics:
    """Describe topics from the embedded broker's metadata. Raises one of `LOOKUP_ERRORS`."""
    paths = [path for path in (home / Layout.TOPIC_SETTINGS).glob("*.json") if path.stem in names]
    return {path.stem: _spec_of(path.stem, dict(json.loads(path.read_bytes())["configs"])) for path in paths}


def _from_broker(broker: Broker, names: set[str]) -> ActualTopics:
    with connect(broker.place(), REQUEST_TIMEOUT_S) as cluster:
        existing = sorted(names.intersection(cluster.persist(cluster.topics)))
        defaults = {"retention.ms": "-1"} if broker.external else {}  # a cluster's own default may be unlimited
        return {name: _spec_of(name, defaults | cluster.topic_configs(name)) for name in existing}


def _spec_of(name: str, configs: dict[str, str]) -> TopicSpec:
    policy = configs.get("cleanup.policy", "delete")
    retention_ms = int(configs.get("retention.ms", DEFAULT_RETENTION_S * 1000))
    retention_bytes = int(configs.get("retention.bytes", -1))
    return TopicSpec(
        name,
        retention_s=retention_ms / 1000 if "delete" in policy and retention_ms >= 0 else None,
        retention_bytes=retention_bytes if "delete" in policy and retention_bytes >= 0 else None,
        compact="compact" in policy,
        settings=configs,
        fixed_retention="retention.ms" in configs,
    )
