"""Validates a topic's `replicas:` and its `settings:`, which use Kafka's names.

Three settings, such as `retention.ms`, duplicate Headworks keys. They set the same spec fields as those keys, so that
retention has a single source of truth. An unknown setting is a warning with an external cluster, which may support it,
and an error with the embedded broker.

Read next: `streams/log/topic_settings.py`, which lists the settings and how the embedded broker handles them.
"""

from typing import Any

from headworks.config.building.declared import Declared
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.value_parsers import size
from headworks.config.schema.topics import Topic
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.streams.log.topic_settings import FIXED, IGNORED, KEPT, SETTINGS, STRICT_RETENTION, settings_of

SETTINGS_MAX = 100
EQUIVALENT_KEYS = {  # setting → the equivalent topic key
    "cleanup.policy": "compact", "retention.ms": "retention", "retention.bytes": "retention",
    "durability": "durability", "record.schema": "schema", STRICT_RETENTION: "retention.strict",
}  # fmt: skip
KNOWN = {*SETTINGS, *KEPT, *FIXED, *IGNORED} - {"durability", "record.schema", STRICT_RETENTION}
_UNITS = ((".ms", duration, 1000, "milliseconds"), (".bytes", size, 1, "bytes"))


def build_settings(declared: Declared, name: str, topic: Topic, *, external: bool) -> dict[str, Any]:
    """Return fields for the topic's spec: `settings`, and those that individual settings map to."""
    path = ("topics", name, "settings")
    fields: dict[str, Any] = {}
    settings: dict[str, str] = {}
    if len(topic.settings) > SETTINGS_MAX:
        declared.refuse(
            path,
            f"too many settings (maximum {SETTINGS_MAX})",
            "list only Kafka topic settings, of which there are about 40",
            key=True,
        )
    for key, text in topic.settings.items():
        if problem := _problem(key, text, topic, external):
            declared.refuse((*path, key), *problem)
        elif key in EQUIVALENT_KEYS:
            fields |= _as_fields(key, text)
        else:
            settings[key] = text
            if key not in KNOWN:
                hint = f"{did_you_mean(key, KNOWN).splitlines()[0]}\nthe Kafka cluster decides whether to accept it"
                declared.warn((*path, key), f"unknown topic setting `{key}`", hint)
    _check_replicas(declared, name, topic, external)
    return {**fields, "settings": settings}


def _problem(key: str, text: str, topic: Topic, external: bool) -> tuple[str, str] | None:
    """The message and hint for an invalid setting, or None."""
    topic_key = EQUIVALENT_KEYS.get(key, "")
    if topic_key in ("durability", "schema", "retention.strict"):
        return f"`{key}` is not a Kafka setting", f"set `{topic_key}:` on the topic, outside `settings:`"
    if topic_key and topic_key in topic.model_fields_set:
        return f"`{key}` duplicates the topic's `{topic_key}` key", "keep one of them"
    for suffix, parse, factor, unit in _UNITS:
        if key.endswith(suffix) and not text.lstrip("-").isdecimal():
            try:
                return f"Kafka expects a number, got `{text}`", f"write {round(parse(text) * factor)}"
            except ValueError:
                return f"Kafka expects a number, got `{text}`", f"specify the value in {unit}"
    if key in KNOWN or not external:
        try:
            settings_of({key: text})
        except Refused as error:
            if not external or (key in SETTINGS and topic_key):
                reason = error.message.partition(": ")[2]
                return f"`{key}`: {reason}", "" if key in KNOWN else did_you_mean(key, KNOWN).splitlines()[0]
    return None


def _as_fields(key: str, text: str) -> dict[str, Any]:
    if key == "cleanup.policy":
        compact, delete = "compact" in text, "delete" in text
        return {"compact": compact} | ({} if delete else {"retention_s": None})
    number = None if int(text) < 0 else int(text)
    return {"retention_bytes": number} if key == "retention.bytes" else {"retention_s": number and number / 1000}


def _check_replicas(declared: Declared, name: str, topic: Topic, external: bool) -> None:
    if topic.replicas is None:
        return
    min_insync = topic.settings.get("min.insync.replicas", "1")
    if not external and topic.replicas > 1:
        message = "the embedded broker stores a single replica on the local disk"
        declared.warn(
            ("topics", name, "replicas"),
            message,
            "for replication, configure a Kafka cluster in `engines: {streams: …}`",
        )
    elif min_insync.isdecimal() and int(min_insync) > topic.replicas:
        message = f"a write requires {min_insync} replicas (`min.insync.replicas`), and `replicas` is {topic.replicas}"
        declared.refuse(
            ("topics", name, "replicas"), message, f"use {int(min_insync) + 1} to tolerate one unavailable broker"
        )
