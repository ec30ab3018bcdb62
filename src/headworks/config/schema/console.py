"""The web page of the platform: the keys of `console:`."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.field_types import Constant
from headworks.config.schema.section import Section, one_or_many


class Proxy(Section):
    """A reverse proxy that logs in the users of the console, and names them in a header."""

    addresses: Annotated[list[Constant], one_or_many] = Field(
        description="The IP addresses of the proxy. Requests from others cannot name a user."
    )
    user_header: Constant = Field(
        default="X-Forwarded-User", description="The header with the name of the user. The proxy must always set it."
    )
    groups_header: Constant = Field(
        default="X-Forwarded-Groups", description="The header with the groups of the user, separated by commas."
    )
    operators: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="Users and groups that may change something. All others may only look."
    )


class Console(Section):
    """The web page of the platform. `console: true` starts it with the platform; an address alone is short for
    `{listen: …}`. Without this key `hw console` starts it.
    """

    listen: Constant = Field(
        default="",
        description="Where it listens, `HOST:PORT`. Default: 127.0.0.1, and a free port that is chosen once.",
    )
    url: Constant = Field(
        default="",
        description="The address that browsers use, when a reverse proxy is in front, such as "
        "`https://ops.example.com/plant-7/`.",
    )
    proxy: Proxy | None = Field(
        default=None, description="A reverse proxy that logs in the users. Default: links and tokens of `hw console`."
    )
    zone: Constant = Field(
        default="",
        description="The time zone in which all users of the console see times, such as `Europe/Berlin`. Default: that "
        "of the machine.",
    )
    frames: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Pages that may show the status page in a frame, such as `https://wiki.example.com`. With this key "
        "the status page needs no login; it shows the names and states of units.",
    )


def _as_console(value: Any) -> Any:
    if not isinstance(value, TypedText):
        return value
    if value.value is False or str(value) == "off":  # as `health: off`
        return None
    return {} if value.value is True or str(value) == "on" else {"listen": value}


AnyConsole = Annotated[
    Console | None, BeforeValidator(_as_console, json_schema_input_type=bool | Constant | Console | None)
]
