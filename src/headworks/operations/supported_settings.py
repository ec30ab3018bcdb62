"""Keeps a newer `hw` from sending settings to an older system process, which would silently drop them."""

from headworks.client import Client
from headworks.client.grant import as_platform
from headworks.config.required_format import required_format
from headworks.errors import Refused
from headworks.model.home_format import FORMATS
from headworks.model.specs import PlatformSpec

UNREPORTED_FORMAT = FORMATS["0.4.0"]  # the last version that does not report its format


def check_supported(client: Client, spec: PlatformSpec) -> None:
    """Raise Refused if the spec needs a newer system process than the one that is running."""
    needed, owner = required_format([spec])
    if needed <= UNREPORTED_FORMAT:
        return
    with as_platform():  # a deployer may not read the platform's configuration
        supported = client.config().get("latest_format", UNREPORTED_FORMAT)
    if needed > supported:
        release = next(release for release, number in FORMATS.items() if number == needed)
        subject = f"`version: {spec.edition}`" if spec.edition > 1 else f"the settings of {owner}"
        message = f"cannot use {subject}: the platform runs a version of Headworks before {release}"
        raise Refused(message, hint="update it with `hw self-update`", code="older_version")
