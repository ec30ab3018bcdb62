"""The keys of `console:`, which configures the web console."""

from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.field_types import Boolean, Constant
from headworks.config.schema.proxy import HttpProxy
from headworks.config.schema.section import Section, one_or_many


class Proxy(Section):
    """A reverse proxy that authenticates console users and passes their identity in headers."""

    addresses: Annotated[list[Constant], one_or_many] = Field(
        description="IP addresses of the proxy. The user header is trusted only in requests from these addresses."
    )
    allow_users: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="For a proxy on this machine, the user that it runs as, such as `www-data`, or `*` for any. Root, "
        "the platform's user and the users of units are always trusted.",
    )
    user_header: Constant = Field(
        default="X-Forwarded-User",
        description="Header that contains the user name. The proxy must set it on every request.",
    )
    groups_header: Constant = Field(
        default="X-Forwarded-Groups", description="Header that contains the user's groups, separated by commas."
    )
    operators: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="Users and groups that may make changes. Everyone else has read-only access."
    )


def _as_named(value: Any) -> Any:
    return value if value is None or isinstance(value, dict) else {"name": value}


class Console(Section):
    """The web console. `console: true` starts it with the platform, and an address is shorthand for `{listen: …}`.
    Without this key, `hw console` starts it on demand.
    """

    listen: Constant = Field(
        default="",
        description="`HOST:PORT` to listen on. Default: 127.0.0.1 and a free port, chosen once.",
    )
    insecure: Boolean = Field(
        default=False, description="Permit a `listen` address that other machines can reach, although it has no TLS."
    )
    https: Annotated[
        HttpProxy | None, BeforeValidator(_as_named, json_schema_input_type=Constant | HttpProxy | None)
    ] = Field(
        default=None,
        description="Serve the console over HTTPS under this host name, with an automatic certificate. Also accepts "
        "the keys of a service's `proxy`.",
    )
    url: Constant = Field(
        default="",
        description="Public URL of the console behind a reverse proxy, such as `https://ops.example.com/plant-7/`.",
    )
    proxy: Proxy | None = Field(
        default=None,
        description="Authenticate users through a reverse proxy. Default: login links and tokens from `hw console`.",
    )
    zone: Constant = Field(
        default="",
        description="Time zone in which the console displays times to all users, such as `Europe/Berlin`. Default: the "
        "platform's `zone`.",
    )
    frames: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Origins that may embed the status page in a frame, such as `https://wiki.example.com`. Setting "
        "this key makes the status page, with the names and states of units, available without a login.",
    )


def _as_console(value: Any) -> Any:
    if not isinstance(value, TypedText):
        return value
    if value.value is False or str(value) == "off":  # like `health: off`
        return None
    return {} if value.value is True or str(value) == "on" else {"listen": value}


AnyConsole = Annotated[
    Console | None, BeforeValidator(_as_console, json_schema_input_type=bool | Constant | Console | None)
]
