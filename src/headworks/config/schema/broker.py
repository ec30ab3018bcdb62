"""Clients of the embedded broker that log in: the keys of `broker:`."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Constant, Size, Text
from headworks.config.schema.section import Section, one_or_many


class ListenerTls(Section):
    """The certificate that clients of other machines see."""

    certificate: Constant = Field(
        description="A PEM file with the certificate for the name that clients use, and those between it and the "
        "authority that clients trust."
    )
    key: Constant = Field(description="A PEM file with its private key, without a passphrase.")


class BrokerUser(Section):
    """A client with a password, and what it may do. `*` in a name stands for anything."""

    password: Text = Field(
        description="The password, as `${file:path}` or `${secret:name}`: a file that only its owner can read."
    )
    read: Annotated[list[Constant], one_or_many] = Field(default=[], description="Topics that it may read.")
    write: Annotated[list[Constant], one_or_many] = Field(default=[], description="Topics that it may write to.")
    groups: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Consumer groups and transactional ids that it may use. Default: its own name, and names that "
        "begin with that and `-` or `.`.",
    )
    write_rate: Size | None = Field(
        default=None, description="Its quota: bytes a second that it may write, such as `1MB`. Default: any number."
    )
    read_rate: Size | None = Field(default=None, description="Likewise, bytes a second that it may read.")


class Broker(Section):
    """Who may use the embedded broker with a name and a password."""

    listen: Constant = Field(
        default="",
        description="Where clients of other machines connect, `HOST:PORT`, such as `0.0.0.0:9093`. Default: nowhere.",
    )
    address: Constant = Field(
        default="",
        description="The address that these clients are told, `HOST:PORT`. Default: the one that they have used. It is "
        "needed when a router or a container changes addresses.",
    )
    tls: ListenerTls | None = Field(default=None, description="Required with `listen`.")
    users: dict[str, BrokerUser] = Field(default={}, description="The clients, by name.")
    local_login: Boolean = Field(
        default=False,
        description="`true`: programs of other users of this machine need a name and password, too. Units and the "
        "platform's own user do not.",
    )
