"""The applied configuration of this node, for commands that look up a stage."""

from __future__ import annotations

import msgspec

from headworks.client import Client
from headworks.model.specs import PlatformSpec


def applied_spec(client: Client) -> PlatformSpec:
    """Includes deployed apps. Empty on a node that has joined a cluster and has no configuration."""
    spec = client.config(everything=True)["spec"]
    return msgspec.convert(spec, PlatformSpec) if spec else PlatformSpec("", {})
