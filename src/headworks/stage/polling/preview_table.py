"""The table of `hw stage try`, which shows where each value was read, so that a misread list is noticed."""

from collections.abc import Sequence
from typing import Any

import msgspec

from headworks.connector_api.polling.driver import Device, Driver
from headworks.foundation.addresses import join_host_port
from headworks.stage.polling.lines import DeviceState

COMPLETE_ROWS_MAX = 200  # in a longer table, only one device has all its fields


def preview_table(driver: Driver[Any], states: Sequence[DeviceState]) -> list[list[str]]:
    """Every device, every address and every problem appears at least once."""
    is_complete = sum(len(state.fields) for state in states) <= COMPLETE_ROWS_MAX
    example = min(states, key=lambda state: bool(state.outage))
    rows = [["DEVICE", "LOCATION", "FIELD", "ADDRESS", "VALUE", "PROBLEM"]]
    for state in states:
        label = [state.device.name, _location(driver, state.device)]
        has_all_fields = state is example or (is_complete and not state.outage)
        for name in state.fields if has_all_fields else [next(iter(state.reasons or state.fields))]:
            problem = state.reasons.get(name, "") if has_all_fields else state.problems
            value = msgspec.json.encode(state.readings[name]).decode()
            rows.append([*label, name, str(state.fields[name]), value, state.outage or problem])
            label = ["", ""]
    return rows


def _location(driver: Driver[Any], device: Device) -> str:
    values = {name: device.options[name] for name, option in driver.options.items() if option.per_device}
    options = [f"{name}={value}" for name, value in values.items() if value is not None]
    return " ".join([join_host_port(device.host, device.port) if device.host else device.path, *options])
