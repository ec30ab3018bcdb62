"""Decides which column holds which setting, from the titles and the option `map`. Read next: `reading.py`."""

import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence

from headworks.connector_api.lists.exports import Export
from headworks.connector_api.lists.findings import Findings
from headworks.connector_api.lists.formats import ListFormat, Lookalike, TagsFormat
from headworks.connector_api.lists.scaling import FIXED_POINT, SCALING_COLUMNS, SCALING_LOOKALIKES, SCALING_TITLES
from headworks.errors import Refused

OTHER = "other"  # in `map`, a column that is no setting
_HOST_TITLES = {
    "name": "device_name device meter_name meter equipment label tag",
    "host": "ip ip_address ip_addr ip_adresse host_name host_address",
}
_TAG_TITLES = {
    "name": "tag_name tag variable_name point_name signal_name register_name parameter_name field_name variable signal "
    "parameter title label symbol designation object_designation bezeichnung measurement_name measurement "
    "description description_en",
    "address": "addr adresse",
    "type": "data_type value_type format data_format datentyp",
    "unit": "units uom eng_units eng_unit engineering_unit engineering_units unit_of_measure "
    "unit_of_measurement einheit",
}
_FIRST_TITLE_WINS = ("name", "unit", "host", "node")  # for other settings, two candidates are an error
_VAGUE_TITLES = ("type", "typ", "kind", "area")
_PORT = Lookalike(r"(^|_|tcp|ip|modbus)port", ("port",), cells=r"\d+|#.*")
_DECODING = re.compile(
    r"(byte|word)_?order|swap|endian|multipl|divis|scal(e|ing)|(^|_)(fa[ck]tor|gain|ratio)$|^offset$"
)


def normal_title(title: str) -> str:
    """`Unit ID` becomes `unit_id`."""
    return re.sub(r"\W+", "_", unicodedata.normalize("NFC", title).lower()).strip("_")[:63] or "column"


def is_hex_title(title: str) -> bool:
    """Whether a title such as `slave_id_hex` declares hexadecimal cells."""
    return bool(re.search("hex|_(h|0x)$", title)) and not re.search("(^|_)de[cz]", title)


def title_key(title: str) -> str:
    """`data_type` and `datatype` are the same title."""
    return title.replace("_", "")


class Vocabulary:
    """The settings of a format with their titles. `mapping` is the option `map`. Raises Refused."""

    def __init__(self, list_format: ListFormat, mapping: str) -> None:
        self._contents = list_format.contents
        self._is_hosts = not isinstance(list_format, TagsFormat)
        self._keeps_other_columns = list_format.keeps_other_columns
        self._lookalikes = list(list_format.lookalikes)
        settings = [name for name in (*list_format.columns, *list_format.titles) if name != "description"]
        if "scale" in settings:
            settings += SCALING_COLUMNS
            self._lookalikes += SCALING_LOOKALIKES
        if "port" in settings:
            self._lookalikes.append(_PORT)
        shared = _HOST_TITLES if self._is_hosts else _TAG_TITLES | SCALING_TITLES
        self._keys = {
            name: title_key(f"{name} {shared.get(name, '')} {list_format.titles.get(name, '')}").split()
            for name in settings
        }
        self.mapped = dict(map(self._parse_pair, filter(None, mapping.split(","))))  # settings by title
        self.known = {key for keys in self._keys.values() for key in keys} | set(map(title_key, self.mapped))

    def _parse_pair(self, pair: str) -> tuple[str, str]:
        title, _, setting = map(str.strip, pair.rpartition(":"))
        if not title or setting not in (*self._keys, OTHER):
            hint = f"write `map=TITLE:SETTING,…` with the settings {', '.join(self._keys)} or {OTHER}"
            raise Refused(f"`{pair[:80]}` is not a valid mapping", hint=hint)
        return normal_title(title), setting

    def adopt(self, export: Export, titles: Iterable[str]) -> None:
        """Map the columns of an export, unless the user has."""
        for title in titles:
            if (setting := export.settings.get(title_key(title))) and setting not in self.mapped.values():
                self.mapped.setdefault(title, setting)
            elif re.fullmatch(export.ignored, title_key(title)):
                self.mapped.setdefault(title, OTHER)

    def assign(self, columns: Mapping[str, Sequence[str]], findings: Findings) -> dict[str, str]:
        """The title of each setting. `columns` has the non-empty cells under each title."""
        assigned: dict[str, str] = {}
        for title, setting in self.mapped.items():
            if title not in columns:
                raise Refused(f"it has no column `{title}`", hint=f"its columns are {', '.join(columns)[:500]}")
            if setting != OTHER and assigned.setdefault(setting, title) != title:
                raise Refused(f"`map` has two columns for `{setting}`")
        free = [title for title in columns if title not in self.mapped]
        formats = [title for title in free if "format" in title and any(map(FIXED_POINT.fullmatch, columns[title]))]
        if formats and "fixed_point" in self._keys and "fixed_point" not in assigned:
            assigned["fixed_point"] = formats[0]
            free.remove(formats[0])
        for setting, keys in self._keys.items():
            matches = [title for key in dict.fromkeys(keys) for title in free if title_key(title) == key]
            matches = matches or [title for title in free if self._is_identified(setting, title, columns[title])]
            if not matches or setting in assigned:
                continue
            first, *others = [title for title in matches if columns[title]] or matches[:1]
            assigned[setting] = first
            free.remove(first)
            if others and setting not in _FIRST_TITLE_WINS:
                message = f"the columns `{first}` and `{others[0]}` could both hold `{setting}`"
                findings.refuse(message, f"add `map={first}:{setting}` or `map={others[0]}:{setting}`")
        for title in free:
            self._check_lookalikes(title, columns[title], assigned, findings)
            if self._keeps_other_columns and columns[title] and _DECODING.search(title):
                advice = "set byte orders and scales in `tags` or `fields`" if self._is_hosts else "apply it in SQL"
                hint = f"{advice}; `map={title}:{OTHER}` confirms the field"
                findings.warn(f"the column `{title}` becomes a field, and is not applied to the values", hint)
        return assigned

    def _is_identified(self, setting: str, title: str, cells: Sequence[str]) -> bool:
        """Whether a column holds a setting for which no column has a known title."""
        if setting == "unit":
            return not self._keeps_other_columns and title.endswith("_unit") and not any(map(str.isdigit, cells))
        if setting not in self._contents or title_key(title) not in _VAGUE_TITLES or not cells:
            return False
        return all(re.fullmatch(self._contents[setting], cell) for cell in cells)

    def _check_lookalikes(
        self, title: str, cells: Sequence[str], assigned: Mapping[str, str], findings: Findings
    ) -> None:
        for lookalike in self._lookalikes:
            if assigned.keys() & lookalike.settings or not re.search(lookalike.titles, title):
                continue
            if any(re.fullmatch(lookalike.cells, cell, re.DOTALL) for cell in cells):
                subject = f"may hold `{lookalike.settings[0]}`" if lookalike.settings else "may affect the values"
                choices = " or ".join(f"`map={title}:{setting}`" for setting in lookalike.settings)
                advice = f"add {choices}" if choices else "move its content to the known columns"
                hint = f"{advice}; if it is not a setting, add `map={title}:{OTHER}`"
                findings.refuse(f"the column `{title}` {subject}", hint)
                return
