"""The platform's time zone, in which commands select and print records.

Read next: `historian/queries/time_zone.py`, which applies it to SQL.
"""

from datetime import tzinfo
from typing import NamedTuple

from headworks.client import Client
from headworks.client.grant import as_platform
from headworks.client.responses import Topics
from headworks.errors import Refused, Unavailable
from headworks.operations.times import instant
lazy from headworks.model.signals.device_values import parse_zone
lazy from headworks.operations.backup.writing import stored_state


class PlatformZone(NamedTuple):
    """The `zone` of platform.yaml."""

    name: str = "UTC"

    @property
    def rules(self) -> tzinfo:
        """Raises Refused if this machine lacks the zone."""
        try:
            return parse_zone(self.name)
        except ValueError as error:
            raise Refused(str(error), hint="install the package tzdata") from error

    def instant(self, text: str, now: float) -> float:
        """Parse the time of an option."""
        return instant(text, now, self.rules)


def zone_of(client: Client) -> PlatformZone:
    """Topics can be read while the system process is unavailable, so the zone then comes from the store."""
    try:
        with as_platform():
            response = client.at_once().fetch(Topics, "GET", "/v1/topics")
    except Unavailable:
        spec = stored_state(client.home).spec
        return PlatformZone(spec.zone) if spec else PlatformZone()
    return PlatformZone(response["zone"])
