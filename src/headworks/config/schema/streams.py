"""The keys of `engines: {streams: …}`, which selects the broker that stores topics.

Read next: `config/building/cluster.py`.
"""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.field_types import Boolean, Constant, Text, one_of
from headworks.config.schema.section import Section, one_or_many


class Tls(Section):
    """TLS settings for an external Kafka cluster. `tls: true` uses the system trust store."""

    ca: Constant = Field(
        default="",
        description="PEM file with the CA certificates used to verify the cluster. Default: the system trust store.",
    )
    certificate: Constant = Field(default="", description="PEM file with the client certificate, for mutual TLS.")
    key: Constant = Field(default="", description="PEM file with the private key for `certificate`.")
    key_password: Text = Field(
        default="", description="The passphrase of `key`, as `${file:path}` or `${secret:name}`."
    )
    check_host: Boolean = Field(
        default=True,
        description="`false` disables host name verification.",
    )


class Sasl(Section):
    """SASL credentials for an external Kafka cluster."""

    mechanism: Annotated[Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"], one_of] = Field(
        description="The SASL mechanism."
    )
    username: Constant = Field(description="The SASL user name.")
    password: Text = Field(
        description="The password, as `${file:path}` or `${secret:name}`. The file must be readable only by its owner."
    )
    insecure: Boolean = Field(default=False, description="Log in to servers on other machines without `tls`.")


def as_tls(value: Any) -> Any:
    """`tls: true` is short for `tls: {}`, `tls: ca.pem` for `tls: {ca: ca.pem}`."""
    if not isinstance(value, TypedText) or value.value is False:
        return None if isinstance(value, TypedText) else value
    return {} if value.value is True else {"ca": value}


class Streams(Section):
    """Connection to an external Kafka cluster. An address is shorthand for `{servers: …}`."""

    servers: Annotated[list[Constant], one_or_many] = Field(
        default=["embedded"],
        description="Bootstrap servers of the Kafka cluster, each as `HOST:PORT`. Clients discover the remaining "
        "brokers.",
    )
    tls: Annotated[Tls | None, BeforeValidator(as_tls, json_schema_input_type=bool | str | Tls | None)] = Field(
        default=None, description="Connect over TLS: `true` or a map."
    )
    sasl: Sasl | None = Field(default=None, description="SASL credentials.")


def _as_streams(value: Any) -> Any:
    """`streams: embedded` is short for `streams: {servers: [embedded]}`."""
    return {"servers": value} if isinstance(value, list | TypedText) else value


AnyStreams = Annotated[Streams, BeforeValidator(_as_streams, json_schema_input_type=Constant | list[str] | Streams)]
