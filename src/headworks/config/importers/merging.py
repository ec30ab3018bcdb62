"""Merges drafts into the content of one `platform.yaml`, with valid and unique names.

Read next: `writing.py`.
"""

import re
import unicodedata
from collections.abc import Mapping, Sequence
from pathlib import PurePath
from typing import Any

from headworks.config.importers.draft import RENAMED, Draft, Remark
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.schema.units import Service, Task

NAME_CHARS_MAX = 64
KEY_ORDER = [field.alias or key for key, field in (Service.model_fields | Task.model_fields).items()]
_ALPHABETS = """
    а=a б=b в=v г=g д=d е=e ж=zh з=z и=i к=k л=l м=m н=n о=o п=p р=r с=s т=t у=u ф=f х=kh ц=ts ч=ch ш=sh щ=shch ъ= ы=y
    ь= э=e ю=yu я=ya і=i є=ye ґ=g ј=j љ=lj њ=nj џ=dz ђ=dj ћ=c
    α=a β=v γ=g δ=d ε=e ζ=z η=i θ=th ι=i κ=k λ=l μ=m ν=n ξ=x ο=o π=p ρ=r σ=s ς=s τ=t υ=y φ=f χ=ch ψ=ps ω=o
    ß=ss æ=ae œ=oe ø=o ł=l đ=d ð=d þ=th ı=i
"""
_LETTERS = {pair[0]: pair[2:] for pair in _ALPHABETS.split()}


def merged(drafts: Sequence[Draft], report: Report) -> tuple[dict[str, Any], list[Remark]]:
    """Return the merged content, and remarks about renamed units."""
    content: dict[str, Any] = {**_shared_settings(drafts), "vars": {}, "classes": {}, "services": {}, "tasks": {}}
    renamed: list[Remark] = []
    for draft in drafts:
        for name, value in draft.vars.items():
            if content["vars"].setdefault(name, value) != value:
                location = draft.units[0].location if draft.units else Location("", 0)
                report.add(
                    location,
                    f"another file defines the variable `{name}` with a different value",
                    "import the files separately",
                )
        names = _NewNames(draft, content)
        for unit, name in names.units:
            content[unit.section][name] = names.applied(unit.settings, unit.location.file)
            if name != unit.name and not unit.made:
                renamed.append(Remark(unit.location, unit.name, f"renamed to `{name}`", RENAMED))
        for old, name in names.classes.items():
            content["classes"][name] = names.applied(draft.classes[old], "")
    return content, renamed


def _shared_settings(drafts: Sequence[Draft]) -> dict[str, Any]:
    """Return shared settings as top-level keys if they apply to all units. Otherwise add a class per file."""
    files = {unit.location.file for draft in drafts for unit in draft.units}
    shared = [(draft, file, settings) for draft in drafts for file, settings in draft.shared.items() if settings]
    if len(files) == 1 and len(shared) == 1:
        return shared[0][2]
    for draft, file, settings in shared:
        name = f"{draft.format.name}-{PurePath(file).parent.name}" if len(draft.shared) > 1 else draft.format.name
        draft.classes[name] = settings
        for unit in draft.units:
            if unit.location.file == file:
                target = draft.classes[unit.settings["class"]] if "class" in unit.settings else unit.settings
                target.setdefault("class", name)
    return {}


class _NewNames:
    """The new names of a draft's units and classes."""

    def __init__(self, draft: Draft, new: Mapping[str, Any]) -> None:
        taken, classes = {*new["services"], *new["tasks"]}, set(new["classes"])
        self.classes = {name: free_name(name, classes) for name in draft.classes}
        self.units = [(unit, free_name(unit.name, taken)) for unit in draft.units]
        self.by_file: dict[tuple[str, str], str] = {}
        for unit, name in self.units:
            self.by_file.setdefault((unit.location.file, unit.name), name)
            self.by_file.setdefault(("", unit.name), name)

    def applied(self, settings: dict[str, Any], file: str) -> dict[str, Any]:
        """Sort the settings and update their references to renamed units and classes."""
        settings = {key: settings[key] for key in sorted(settings, key=KEY_ORDER.index)}
        if "class" in settings:
            settings["class"] = self.classes.get(settings["class"], settings["class"])
        if "depends_on" in settings:
            settings["depends_on"] = self._rename_references(settings["depends_on"], file)
        if isinstance(trigger := settings.get("trigger"), list):
            settings["trigger"] = [self._trigger(item, file) for item in trigger]
        elif trigger:
            settings["trigger"] = self._trigger(trigger, file)
        return settings

    def _trigger(self, trigger: Any, file: str) -> Any:
        if isinstance(trigger, dict) and "after" in trigger:
            return trigger | {"after": self._rename_references(trigger["after"], file)}
        return trigger

    def _rename_references(self, conditions: Mapping[str, Any], file: str) -> dict[str, Any]:
        """Rename references, preferring a unit from the same file."""
        return {
            self.by_file.get((file, name)) or self.by_file.get(("", name), name): condition
            for name, condition in conditions.items()
        }


def free_name(text: str, taken: set[str]) -> str:
    """Derive a unique name from `text` and add it to `taken`."""
    name = first = plain_name(text) or "unit"
    number = 1
    while name in taken:
        number += 1
        name = f"{first[: NAME_CHARS_MAX - len(str(number)) - 1]}-{number}"
    taken.add(name)
    return name


def plain_name(text: str) -> str:
    """Convert text to a valid unit name: transliterate it to ASCII, and replace other characters with `-`."""
    letters = (char for char in unicodedata.normalize("NFKD", text) if not unicodedata.combining(char))
    latin = "".join(map(_latin, letters))
    return re.sub(r"[^A-Za-z0-9_-]+", "-", latin).strip("-_")[:NAME_CHARS_MAX].rstrip("-_")


def _latin(letter: str) -> str:
    lower = letter.lower()
    latin = _LETTERS.get(lower, lower)
    return latin if letter == lower else latin.capitalize()
