"""The option `sample`: the latest readings of OPC UA variables as one row per device."""

from collections import defaultdict
from collections.abc import Sequence

import msgspec

from headworks.connector_api.lists.device_lists import column_types
from headworks.connector_api.polling.fields import RESERVED
from headworks.connectors.opcua.runtime.session import stored_value
from headworks.connectors.opcua.runtime.variables import Variable
from headworks.model.records.field_types import FLOAT64, TEXT, FieldType
from headworks.model.signals.validity import worst
from headworks.records.doubtful_readings import poll_headers
from headworks.records.typed_records import types_header
from headworks.streams.log.record_batch import Record


class SampledRow:
    """The row of one device. It includes the further columns in which all its variables agree."""

    def __init__(self, key: str, variables: Sequence[Variable]) -> None:
        self._key = key.encode()
        self._variables = {_field_name(variable): variable for variable in variables}
        self._columns = {
            name: cell
            for name, cell in variables[0].columns.items()
            if name not in ("unit", "device") and all(variable.columns.get(name) == cell for variable in variables)
        }
        self._types = {"quality": TEXT}
        self._headers = types_header(self._types)

    def declare(self, types: dict[str, FieldType]) -> None:
        """Set the types of fields."""
        self._types |= {name: kind for name, kind in types.items() if name in self._columns or name in self._variables}
        self._headers = types_header(self._types)

    def record(self, time_ms: int) -> Record | None:
        """None until each variable has a value or has failed. A field's type is that of its last value."""
        fields, qualities, changed_types = dict(self._columns), defaultdict[str, list[str]](list), {}
        for name, variable in self._variables.items():
            if variable.circumstances is None:
                return None
            fields[name] = value = stored_value(variable.value)
            qualities[variable.circumstances.quality].append(name)
            if value is not None and self._types.get(name) is not (kind := TEXT if isinstance(value, str) else FLOAT64):
                changed_types[name] = kind
        if changed_types:
            self.declare(changed_types)
        fields["quality"] = quality = worst(*qualities)
        headers = self._headers + poll_headers(quality, qualities["bad"], qualities["uncertain"])
        return Record(self._key, msgspec.json.encode(fields), headers, time_ms)


def sampled_rows(variables: Sequence[Variable], default_key: str) -> list[SampledRow]:
    """Group the variables by device."""
    by_device: dict[str, list[Variable]] = {}
    for variable in variables:
        by_device.setdefault(variable.device, []).append(variable)
    rows = [SampledRow(device or default_key, members) for device, members in by_device.items()]
    types = column_types([variable.columns for variable in variables])
    for row in rows:
        row.declare(types)
    return rows


def _field_name(variable: Variable) -> str:
    name = variable.name.removeprefix(f"{variable.device}.")
    return f"{name}_" if name.lower() in RESERVED else name
