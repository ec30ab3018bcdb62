"""The connection settings of a Kafka cluster: servers, TLS and SASL, with secrets resolved.

    ClusterConnection(("k1:9092", "k2:9092")).librdkafka()          # {"bootstrap.servers": "k1:9092,k2:9092", …}
    ClusterConnection.from_environment()                            # in a unit; None with the embedded broker

Units receive the same settings in environment variables named after librdkafka's properties: `ssl.ca.location` becomes
`HEADWORKS_KAFKA_SSL_CA_LOCATION`. A program in any language can thus configure its client with one rule. With the
embedded broker, only `HEADWORKS_KAFKA_BOOTSTRAP_SERVERS` is set.

The applied configuration stores a connection as one string (`url`), with `${file:…}` and `${secret:…}` references that
`config/cluster_connection.py` resolves. The repr of a connection masks its secrets.

Read next: `config/building/cluster.py`, which builds it from `platform.yaml`.
"""

import os
from collections.abc import Mapping
from typing import Any
lazy from urllib.parse import quote, unquote

import msgspec

SCHEME = "kafka://"
PREFIX = "HEADWORKS_KAFKA_"
SHARED_PREFIX = "HEADWORKS_SHARED_KAFKA_"  # the migrated shared topics, on a node that has its own
FORMER_IDS, FORMER_IDS_VARIABLE = "former.ids", "HEADWORKS_FORMER_TOPIC_IDS"  # not a setting of librdkafka
SERVERS = "bootstrap.servers"
PROTOCOL = "security.protocol"
CHECK_HOST = "ssl.endpoint.identification.algorithm"
PROPERTIES = {  # field: the property of librdkafka
    "ca": "ssl.ca.location",
    "certificate": "ssl.certificate.location",
    "key": "ssl.key.location",
    "key_password": "ssl.key.password",
    "mechanism": "sasl.mechanism",
    "username": "sasl.username",
    "password": "sasl.password",
}
PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
SECRET = ("key_password", "password")


class ClusterConnection(msgspec.Struct, frozen=True):
    """Connection settings. Files are absolute paths of PEM files, and an empty string means unset."""

    servers: tuple[str, ...]  # HOST:PORT, with IPv6 addresses in brackets
    tls: bool = False
    ca: str = ""  # the CA certificates that verify the brokers; empty for the system's
    certificate: str = ""  # the client certificate, for mutual TLS
    key: str = ""
    key_password: str = ""
    check_host: bool = True  # whether to verify the broker's hostname
    mechanism: str = ""  # of SASL: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512
    username: str = ""
    password: str = ""
    former_ids: str = ""  # after `hw topic migrate`: a JSON file that maps cluster and topic ids to the embedded ones

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        values = {name: getattr(self, name) for name in self.__struct_fields__}
        return [(name, "***" if value and name in SECRET else value) for name, value in values.items()]

    def __repr__(self) -> str:
        return f"ClusterConnection({', '.join(f'{name}={value!r}' for name, value in self.__rich_repr__())})"

    @property
    def bootstrap(self) -> str:
        """The comma-separated bootstrap servers."""
        return ",".join(self.servers)

    @property
    def is_from_edge(self) -> bool:
        """Whether an edge node connects to the hosted cluster, possibly over a slow or metered link."""
        return bool(self.former_ids) and self.username.startswith("edge.")

    @property
    def protocol(self) -> str:
        """Kafka's name for the combination of TLS and SASL."""
        if self.mechanism:
            return "SASL_SSL" if self.tls else "SASL_PLAINTEXT"
        return "SSL" if self.tls else "PLAINTEXT"

    @property
    def secrets(self) -> tuple[str, ...]:
        """The secret values, which must be redacted everywhere."""
        return tuple(filter(None, (getattr(self, name) for name in SECRET)))

    def librdkafka(self) -> dict[str, str | int | bool]:
        """The settings for a client of confluent-kafka."""
        given = {name: getattr(self, field) for field, name in PROPERTIES.items() if getattr(self, field)}
        checks = {} if self.check_host or not self.tls else {CHECK_HOST: "none"}
        return {SERVERS: self.bootstrap, PROTOCOL: self.protocol, **given, **checks}

    def environment(self, prefix: str = PREFIX) -> dict[str, str]:
        """The same settings as variables for units."""
        former_ids = {FORMER_IDS_VARIABLE: self.former_ids} if self.former_ids else {}
        return {variable(name, prefix): str(value) for name, value in self.librdkafka().items()} | former_ids

    @classmethod
    def from_environment(
        cls, environment: Mapping[str, str] = os.environ, prefix: str = PREFIX
    ) -> ClusterConnection | None:
        """Read the connection from a unit's environment. None with the embedded broker or outside a platform."""
        names = (SERVERS, PROTOCOL, CHECK_HOST, *PROPERTIES.values())
        settings = {name: environment.get(variable(name, prefix), "") for name in names}
        settings[FORMER_IDS] = environment.get(FORMER_IDS_VARIABLE, "")
        return cls._from_settings(settings) if settings[PROTOCOL] else None

    def url(self) -> str:
        """Encode the connection as one string. Without TLS and SASL, it is `kafka://k1:9092,k2:9092`."""
        settings = {name: str(value) for name, value in self.librdkafka().items() if name != SERVERS}
        if settings == {PROTOCOL: "PLAINTEXT"}:
            settings = {}
        if self.former_ids:
            settings[FORMER_IDS] = self.former_ids
        query = "&".join(f"{name}={quote(value, safe='/:${} ')}" for name, value in settings.items())
        return f"{SCHEME}{self.bootstrap}{query and '?'}{query}"

    @classmethod
    def from_url(cls, text: str) -> ClusterConnection:
        """Parse the output of `url`."""
        return cls._from_settings({SERVERS: text.removeprefix(SCHEME).partition("?")[0], **settings_in(text)})

    @classmethod
    def _from_settings(cls, settings: Mapping[str, str]) -> ClusterConnection:
        return cls(
            servers=tuple(settings[SERVERS].split(",")),
            tls=settings.get(PROTOCOL, "PLAINTEXT").upper() not in ("PLAINTEXT", "SASL_PLAINTEXT"),  # in doubt, encrypt
            check_host=settings.get(CHECK_HOST, "").lower() != "none",
            former_ids=settings.get(FORMER_IDS, ""),
            **{field: settings.get(name, "") for field, name in PROPERTIES.items()},
        )


def settings_in(address: str) -> dict[str, str]:
    """Parse the query string of an address."""
    pairs = (part.partition("=") for part in address.partition("?")[2].split("&") if part)
    return {name: unquote(value) for name, _, value in pairs}


def variable(name: str, prefix: str = PREFIX) -> str:
    """The environment variable for a property: `ssl.ca.location` is `HEADWORKS_KAFKA_SSL_CA_LOCATION`."""
    return prefix + name.replace(".", "_").upper()
