"""Keeps this `hw` from sending specs to a system process of an earlier format, which would run them differently."""

from headworks.client import Client
from headworks.client.grant import as_platform
from headworks.errors import Refused
from headworks.model.home_format import FORMAT


def check_supported(client: Client) -> None:
    """Raise Refused unless the running system process has the home format of this version."""
    with as_platform():  # a deployer may not read the platform's configuration
        supported = client.config().get("latest_format", 0)
    if supported < FORMAT:
        hint = "update it with `hw self-update`, or with `hw self-update --installed` to use the version of this `hw`"
        message = "cannot change the configuration: the platform runs an older version of Headworks"
        raise Refused(message, hint=hint, code="older_version")
