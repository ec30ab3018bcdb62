"""The keys of `outbound:`. Read next: `config/building/outbound.py`."""

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Constant, Text
from headworks.config.schema.section import Section, one_or_many


class OutboundConnections(Section):
    """How alerts, stages, backups and downloads reach other machines. See
    [outbound connections](../operations/outbound.md).
    """

    proxy: Text | None = Field(
        default=None,
        description="The proxy for HTTP and HTTPS: `http://HOST:PORT` or "
        "`http://USER:${secret:NAME}@HOST:PORT#insecure=true`.",
    )
    no_proxy: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Domains, IP addresses and networks that are reached directly, such as `plant.example` or "
        "`10.0.0.0/8`. A domain includes its subdomains. Loopback and the cluster's nodes are always reached directly.",
    )
    ca: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="PEM files of certificate authorities to trust in addition to the system's. They are read when the "
        "configuration is applied.",
    )
