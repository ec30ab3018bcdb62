"""The keys of `broker:`, which configures authenticated clients of the embedded broker."""

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Constant, Size, Text
from headworks.config.schema.section import Section, one_or_many


class ListenerTls(Section):
    """The certificate that a listener presents to remote clients."""

    certificate: Constant = Field(description="PEM file with the certificate chain for the host name that clients use.")
    key: Constant = Field(description="PEM file with the unencrypted private key.")


class BrokerUser(Section):
    """A client account and its permissions. `*` in a topic or group name is a wildcard."""

    password: Text = Field(
        description="The password, as `${file:path}` or `${secret:name}`. The file must be readable only by its owner."
    )
    read: Annotated[list[Constant], one_or_many] = Field(default=[], description="Topics that the user may read.")
    write: Annotated[list[Constant], one_or_many] = Field(default=[], description="Topics that the user may write to.")
    groups: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Consumer groups and transactional IDs that the user may use. Default: the user name, and names "
        "that start with it followed by `-` or `.`.",
    )
    write_rate: Size | None = Field(
        default=None, description="Write quota in bytes per second, such as `1MB`. Default: unlimited."
    )
    read_rate: Size | None = Field(default=None, description="Read quota in bytes per second. Default: unlimited.")


class Broker(Section):
    """Password authentication and remote access for the embedded broker."""

    listen: Constant = Field(
        default="",
        description="`HOST:PORT` of the listener for remote clients, such as `0.0.0.0:9093`. Default: no remote "
        "access.",
    )
    address: Constant = Field(
        default="",
        description="`HOST:PORT` advertised to remote clients. Set it behind NAT or in a container. Default: the "
        "address that the client connected to.",
    )
    tls: ListenerTls | None = Field(default=None, description="TLS certificate and key. Required with `listen`.")
    users: dict[str, BrokerUser] = Field(default={}, description="Client accounts, by user name.")
    local_login: Boolean = Field(
        default=False,
        description="Require other local users to authenticate too. Units and the user that runs the platform are "
        "exempt.",
    )
