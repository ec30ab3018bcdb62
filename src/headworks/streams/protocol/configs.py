"""Requests to describe and alter topic settings, and to describe a few broker settings."""

from headworks.streams.protocol.api import Api
from headworks.streams.protocol.fields import Message, boolean, int8, int16, int32, many, text

TOPIC, BROKER = 2, 4  # values of `type` of a resource
FROM_TOPIC, FROM_BROKER, FROM_DEFAULT = 1, 4, 5  # values of `source`
TYPES = {"boolean": 1, "string": 2, "int": 3, "short": 4, "long": 5, "double": 6, "list": 7}
SET, DELETE, APPEND, SUBTRACT = 0, 1, 2, 3  # values of `operation`


class DescribeConfigs(Api, key=32, versions=(1, 4), flexible=4):
    """Describe settings with their `source` and type, and on request their documentation and synonyms.

    Omitted: logger settings and client quotas.
    """

    class Request(Message):
        class Resource(Message):
            type: int = int8()
            name: str = text()
            keys: list[str] | None = many(text(), default=None, nullable=True)

        resources: list[Resource] = many(Resource)
        synonyms: bool = boolean(default=False)
        documentation: bool = boolean(since=3, default=False)

    class Response(Message):
        class Resource(Message):
            class Config(Message):
                class Synonym(Message):
                    name: str = text()
                    value: str | None = text(nullable=True)
                    source: int = int8()

                name: str = text()
                value: str | None = text(nullable=True)
                read_only: bool = boolean(default=False)
                source: int = int8()
                sensitive: bool = boolean(default=False)
                synonyms: list[Synonym] = many(Synonym, default=())
                type: int = int8(since=3, default=0)
                documentation: str | None = text(since=3, default=None, nullable=True)

            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)
            type: int = int8()
            name: str = text()
            configs: list[Config] = many(Config, default=())

        throttle_ms: int = int32(default=0)
        resources: list[Resource] = many(Resource)


class AlterConfigs(Api, key=33, versions=(0, 2), flexible=2):
    """Replace all settings of a topic. Omitted settings revert to their defaults."""

    class Request(Message):
        class Resource(Message):
            class Config(Message):
                name: str = text()
                value: str | None = text(nullable=True)

            type: int = int8()
            name: str = text()
            configs: list[Config] = many(Config)

        resources: list[Resource] = many(Resource)
        validate_only: bool = boolean(default=False)

    class Response(Message):
        class Resource(Message):
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)
            type: int = int8()
            name: str = text()

        throttle_ms: int = int32(default=0)
        resources: list[Resource] = many(Resource)


class IncrementalAlterConfigs(Api, key=44, versions=(0, 1), flexible=1):
    """Change individual topic settings. `operation` is SET, DELETE (revert to the default), APPEND or SUBTRACT."""

    class Request(Message):
        class Resource(Message):
            class Config(Message):
                name: str = text()
                operation: int = int8(default=SET)
                value: str | None = text(nullable=True)

            type: int = int8()
            name: str = text()
            configs: list[Config] = many(Config)

        resources: list[Resource] = many(Resource)
        validate_only: bool = boolean(default=False)

    Response = AlterConfigs.Response
