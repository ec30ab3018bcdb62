"""The poller with the BACnet driver. Devices report the units of their objects while it runs."""

from collections.abc import Mapping

from msgspec.structs import replace

from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.polling.devices import PolledDevice, listed_devices, resolve_stage
from headworks.connectors.bacnet.runtime.driver import BacnetDriver
from headworks.stage.polling.source import PolledSource
from headworks.stage.route import Route


class ReportedUnits:
    """Maintains a source's `units`, which every report to the system process includes.

    To keep them small, a field has entries for each device only if the devices disagree.
    """

    def __init__(self, units: dict[str, str], fields: list[str]) -> None:
        self._units = units
        self._configured = frozenset(units)
        self._by_field: dict[str, dict[str, str]] = {name: {} for name in fields if name not in units}

    def update(self, device: str, units: Mapping[str, str]) -> None:
        """Configured units take precedence."""
        for name in units.keys() & self._by_field.keys():
            by_device = self._by_field[name]
            if not by_device:
                self._units[name] = units[name]
            by_device[device] = units[name]
            if name not in self._units:
                self._set(f"{device}.{name}", units[name])
            elif self._units[name] != units[name]:
                for other, unit in by_device.items():
                    self._set(f"{other}.{name}", unit)
                del self._units[name]

    def _set(self, name: str, unit: str) -> None:
        if name not in self._configured:
            self._units[name] = unit


class BacnetSource(PolledSource):
    """A scaled field no longer has the unit of its object."""

    outage_hint = "check the address and the UDP port; some devices need `local_port=47808`, or a longer `timeout`"

    def __init__(self, route: Route) -> None:
        driver = BacnetDriver()
        devices = _devices(driver, route)
        super().__init__(route, driver, devices)
        unscaled = [name for name, field in devices[0].fields.items() if str(field) == str(field.point.address)]
        driver.report_units = ReportedUnits(self.units, unscaled).update


def _devices(driver: BacnetDriver, route: Route) -> list[PolledDevice]:
    """Unlike a plugin's list, `hosts` may have empty cells, because only some devices are behind a router."""
    (template,) = resolve_stage(driver, route.source, replace(route.spec, devices=""), route.stage_name).checked()
    if rows := unpack(route.spec.devices):
        return listed_devices(driver, route.source, rows, template.device.options, template.fields).checked()
    return [template]
