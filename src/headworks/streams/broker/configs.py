"""Handlers for DescribeConfigs, AlterConfigs and IncrementalAlterConfigs.

Topic settings are defined in `streams/log/topic_settings.py`. The few broker settings are read-only.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from headworks.errors import Error, Refused
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.log.log import Log
from headworks.streams.log.topic_settings import FIXED, IGNORED, SETTINGS, TopicSettings, settings_of
from headworks.streams.protocol.configs import (
    APPEND,
    BROKER,
    DELETE,
    FROM_BROKER,
    FROM_DEFAULT,
    FROM_TOPIC,
    SET,
    TOPIC,
    TYPES,
    AlterConfigs,
    DescribeConfigs,
    IncrementalAlterConfigs,
)
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.topics import CreateTopics

PARTITIONS = "num.partitions"
# These use Kafka's names, which clients and tools look up.
BROKER_CONFIGS = {
    "auto.create.topics.enable": ("true", "boolean", "create a topic automatically when a client requests it"),
    "default.replication.factor": ("1", "int", "always 1, because there is a single broker"),
    "log.cleanup.policy": ("delete", "list", "default cleanup policy for topics"),
    "message.max.bytes": (str(TopicSettings().max_message_bytes), "int", "default size limit of a record batch"),
    "min.insync.replicas": ("1", "int", "always 1, because there is a single broker"),
    PARTITIONS: ("1", "int", "number of partitions for automatically created topics"),
    "offsets.retention.minutes": ("576000", "int", "minimum time for which an unused group keeps its offsets"),
}


class ShownSetting(NamedTuple):
    """A setting as clients see it."""

    name: str
    value: str
    default: str
    source: int
    type: str
    doc: str
    read_only: bool


def _topic_settings(configs: Mapping[str, str]) -> Iterator[ShownSetting]:
    settings, standard = settings_of(configs), TopicSettings()
    for setting in SETTINGS.values():
        source = FROM_TOPIC if setting.name in configs else FROM_DEFAULT
        value = setting.show(settings)
        default = setting.show(standard) if setting.name in configs else value  # some defaults depend on other settings
        yield ShownSetting(setting.name, value, default, source, setting.kind, setting.doc, False)
    for name, default in FIXED.items():
        kind = "boolean" if default in {"true", "false"} else "int" if default.isdigit() else "string"
        source = FROM_TOPIC if name in configs else FROM_DEFAULT
        yield ShownSetting(
            name, configs.get(name, default), default, source, kind, f"this broker always uses {default}", False
        )
    for name in sorted(IGNORED & configs.keys()):
        yield ShownSetting(name, configs[name], "", FROM_TOPIC, "string", "ignored by this broker", False)


def configs_of_new(configs: Mapping[str, str]) -> list[CreateTopics.Response.Topic.Config]:
    """The settings to report for a newly created topic."""
    return [
        CreateTopics.Response.Topic.Config(name=setting.name, value=setting.value, source=setting.source)
        for setting in _topic_settings(configs)
    ]


class ConfigHandler:
    """Describes and alters topic settings, and describes broker settings."""

    def __init__(self, log: Log) -> None:
        self._log = log

    @handles(DescribeConfigs)
    def describe_configs(self, pending: PendingRequest) -> DescribeConfigs.Response:
        request: DescribeConfigs.Request = pending.request
        return DescribeConfigs.Response(resources=[self._describe(resource, request) for resource in request.resources])

    def _describe(
        self, resource: DescribeConfigs.Request.Resource, request: DescribeConfigs.Request
    ) -> DescribeConfigs.Response.Resource:
        response = DescribeConfigs.Response.Resource(type=resource.type, name=resource.name)
        try:
            if resource.type == TOPIC:
                shown = list(_topic_settings(self._log.topic(resource.name).configs))
            elif resource.type == BROKER:
                shown = list(self._broker_settings())
            else:
                raise Refused(f"cannot describe resources of type {resource.type}", code="malformed")
        except Error as error:
            response.error, response.message = code_of(error), str(error)
            return response
        response.configs = [
            _config(setting, request) for setting in shown if resource.keys is None or setting.name in resource.keys
        ]
        return response

    def _broker_settings(self) -> Iterator[ShownSetting]:
        for name, (value, kind, doc) in BROKER_CONFIGS.items():
            current = str(self._log.partitions_default) if name == PARTITIONS else value
            yield ShownSetting(name, current, value, FROM_BROKER, kind, doc, True)

    @handles(AlterConfigs)
    def alter_configs(self, pending: PendingRequest) -> AlterConfigs.Response:
        request: AlterConfigs.Request = pending.request
        return AlterConfigs.Response(
            resources=[
                self._alter(resource, _configs_of(resource), request.validate_only) for resource in request.resources
            ]
        )

    @handles(IncrementalAlterConfigs)
    def incremental_alter_configs(self, pending: PendingRequest) -> AlterConfigs.Response:
        request: IncrementalAlterConfigs.Request = pending.request
        return AlterConfigs.Response(
            resources=[self._alter(resource, None, request.validate_only) for resource in request.resources]
        )

    def _alter(
        self,
        resource: AlterConfigs.Request.Resource | IncrementalAlterConfigs.Request.Resource,
        configs: dict[str, str] | None,
        only_check: bool,
    ) -> AlterConfigs.Response.Resource:
        response = AlterConfigs.Response.Resource(type=resource.type, name=resource.name)
        try:
            if resource.type != TOPIC:
                raise Refused("cannot change broker settings at run time", code="malformed")
            topic = self._log.topic(resource.name)
            if topic.internal:
                raise Refused(f"cannot change {resource.name!r}: it is an internal topic", code="read_only")
            if isinstance(resource, IncrementalAlterConfigs.Request.Resource):
                configs = _changed(topic.configs, resource)
            assert configs is not None
            settings_of(configs)
            if not only_check:
                cleared: dict[str, str | None] = dict.fromkeys(topic.configs)
                self._log.configure(resource.name, {**cleared, **configs})
        except Error as error:
            response.error, response.message = code_of(error), str(error)
        return response


def _config(shown: ShownSetting, request: DescribeConfigs.Request) -> DescribeConfigs.Response.Resource.Config:
    synonyms = []
    if request.synonyms:
        if shown.source == FROM_TOPIC:
            synonyms.append(
                DescribeConfigs.Response.Resource.Config.Synonym(name=shown.name, value=shown.value, source=FROM_TOPIC)
            )
        synonyms.append(
            DescribeConfigs.Response.Resource.Config.Synonym(name=shown.name, value=shown.default, source=FROM_DEFAULT)
        )
    return DescribeConfigs.Response.Resource.Config(
        name=shown.name,
        value=shown.value,
        read_only=shown.read_only,
        source=shown.source,
        synonyms=synonyms,
        type=TYPES[shown.type],
        documentation=shown.doc if request.documentation else None,
    )


def _configs_of(resource: AlterConfigs.Request.Resource) -> dict[str, str]:
    return {config.name: config.value for config in resource.configs if config.value is not None}


def _changed(configs: Mapping[str, str], resource: IncrementalAlterConfigs.Request.Resource) -> dict[str, str]:
    """Apply incremental changes to a copy of the settings."""
    new = dict(configs)
    for config in resource.configs:
        if config.operation == DELETE:
            new.pop(config.name, None)
        elif config.value is None:
            raise Refused(f"cannot set {config.name} to null", code="malformed")
        elif config.operation == SET:
            new[config.name] = config.value
        else:
            setting = SETTINGS.get(config.name)
            if setting is None or setting.kind != "list":
                raise Refused(f"cannot append to {config.name}: it is not a list", code="invalid_config")
            old = [word for word in setting.show(settings_of(new)).split(",") if word]
            words = config.value.split(",")
            added = [*old, *(word for word in words if word not in old)]
            new[config.name] = ",".join(
                added if config.operation == APPEND else [word for word in old if word not in words]
            )
    return new
