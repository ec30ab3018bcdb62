"""Recognizes the time zone that an export states, in a title or beside each time. Pure. Read next: `times.py`."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from typing import NamedTuple
from zoneinfo import available_timezones

from headworks.model.signals.device_values import parse_zone

_ZONES = {
    "Europe/Berlin": "CET CEST",
    "Europe/Lisbon": "WET WEST",
    "Europe/Athens": "EET EEST",
    "Europe/London": "BST",
    "America/New_York": "EST EDT",
    "America/Chicago": "CST CDT",
    "America/Denver": "MST MDT",
    "America/Los_Angeles": "PST PDT",
    "Australia/Sydney": "AEST AEDT",
    "Pacific/Auckland": "NZST NZDT",
    "Asia/Kolkata": "IST",
    "Asia/Tokyo": "JST",
}
_USUAL_ZONE = {name: zone for zone, names in _ZONES.items() for name in names.split()}
_SEVERAL_MEANINGS = ("BST", "CST", "IST")  # also in Bangladesh, China and Ireland
_GERMAN = {"MEZ": "CET", "MESZ": "CEST"}
_NAME = re.compile(rf"(?<![A-Za-z])({'|'.join([*_USUAL_ZONE, *_GERMAN])})(?![A-Za-z])")
_OFFSET = re.compile(
    r"(?:(?<![a-z])(?:utc|gmt) ?|(?<![\w:])(?<!\d )(?=[-+]\d\d:))"
    r"([-+\u2212]) ?([01]?\d)(?::?([0-5]\d))?(?![\d:]|[.,]\d)"
    r"|(?<![a-z])(?:utc|gmt)(?![a-z]| ?[-+\u2212] ?\d)"
)
_IANA = re.compile(r"\b(Africa|America|Asia|Atlantic|Australia|Etc|Europe|Pacific|US)(/[A-Za-z_]+)+([-+]\d+)?")
_MAY_BE_LOCAL = re.compile(r"[\dct]\) +[a-z]|dst|daylight|local|standard")  # as in Windows' `(UTC+01:00) Amsterdam`

ZONE_LABEL = re.compile(
    r"(utc|gmt|time.?zone|tz).?offset|offset (from|to) (utc|gmt)|time.?zone|time.?reference|\btz\b"
    r"|zeitzone|tijdzone|fuseau horaire|zona horaria",
    re.IGNORECASE,
)
_LONG_NAMES = {
    "central europe(an)?": "CET CEST",
    "(w\\.|western) europe(?= )": "CET CEST",  # as Windows calls it
    "(?<!australian )(?<!aus )eastern": "EST EDT",
    "(?<!australian )(?<!aus )central": "CST CDT",
    "(?<!us )mountain": "MST MDT",
    "(?<!sa )(?<!west )(?<!central )pacific": "PST PDT",
}
_UNIVERSAL = re.compile(r"universal time|greenwich mean time|\bzulu\b|(?-i:\bUT\b|(?<=[(\[])Z(?=[)\]]))", re.IGNORECASE)
_JOINED = re.compile(r"(?<=date|time|tamp|zeit)(?=utc|gmt)|(?<=utc|gmt)(?=date|time|zeit)", re.IGNORECASE)
_CAMEL = re.compile(r"(?<=[a-z])(?=[A-Z]{3})|(?<=[A-Z]{3})(?=[A-Z][a-z])")
_LOWER_CASE = re.compile(  # the others are also words
    rf"(?<![A-Za-z/])({'|'.join(name for name in (*_USUAL_ZONE, *_GERMAN) if name not in ('WET', 'WEST', 'IST'))})"
    r"(?![A-Za-z])",
    re.IGNORECASE,
)
_REGIONS = {"E": "Eastern", "C": "Central", "M": "Mountain", "P": "Pacific"}
_REGION = re.compile(
    r"[_ ]?(?<![a-z/])(?:(eastern|central|mountain|pacific)([_ ](?:standard|daylight))?(?:[_ ]time)?|([ecmp])pt)"
    r"(?=[)\].]*$)",
    re.IGNORECASE,
)
_INITIALS = re.compile(r"[_ (\[]([ECMP])T[)\]]?$", re.IGNORECASE)  # PT is also Portugal


class StatedZone(NamedTuple):
    """Many programs write `CET` all year. Then `local` is the zone with daylight saving time that may be meant."""

    zone: tzinfo
    local: tzinfo | None = None


def stated_zone(text: str, own: tzinfo) -> StatedZone | None:
    """The zone in a title such as `Date Time, GMT+02:00`. `own` decides what an abbreviation means."""
    with suppress(ValueError):
        if match := _IANA.search(text):
            return StatedZone(parse_zone(match[0]))
    text = _abbreviated(text)
    if match := _OFFSET.search(text.lower()):
        offset = timedelta(hours=int(match[2] or 0), minutes=int(match[3] or 0))
        fixed = timezone(offset if match[1] == "+" else -offset)
        place = stated_zone(text[match.end() :], own) if _NAME.search(text[match.end() :]) else None
        if not _MAY_BE_LOCAL.search(text.lower()):
            return StatedZone(fixed)
        if place:
            return StatedZone(fixed, place.local or place.zone)
        cities = _zones_of_cities(text.replace("GMT Standard Time", "London"))
        fitting = [zone for zone in cities if standard_offset(zone, datetime.now(UTC).year) == fixed]
        return StatedZone(fixed, fitting[-1] if fitting else own)
    if not (names := [_GERMAN.get(name, name) for name in _NAME.findall(text)]):
        return None
    year = datetime.now(UTC).year
    is_own = names[0] in _offsets_by_name(own, year)
    local = own if is_own else parse_zone(_USUAL_ZONE[names[0]])
    if len(set(names)) > 1:
        return StatedZone(local)
    fixed = timezone(_offsets_by_name(local, year)[names[0]])
    return StatedZone(fixed, own if names[0] in _SEVERAL_MEANINGS else local)


def spelled_out(title: str) -> str:
    """For `stated_zone`, a text about times, in which `est` and `Eastern` can be taken for zones."""

    def region(match: re.Match[str]) -> str:
        return f" {match[1] or _REGIONS[match[3].upper()]}{(match[2] or '').replace('_', ' ')} Time"

    return _LOWER_CASE.sub(lambda match: match[0].upper(), _REGION.sub(region, title))


def zone_of_initials(title: str) -> tzinfo | None:
    """The likely meaning of a title such as `Time (ET)`."""
    match = _INITIALS.search(title)
    return parse_zone(_USUAL_ZONE[f"{match[1].upper()}ST"]) if match else None


def likely_zone(text: str) -> tzinfo | None:
    """A suggestion for a statement that `stated_zone` does not understand."""
    if (match := re.search(r"(?:UTC|GMT) ?([-+][\d.,]+)$", text)) and (offset := offset_text(match[1])):
        return parse_zone(offset)
    return zone_of_initials(text) or next(iter(_zones_of_cities(text)), None)


def _zones_of_cities(text: str) -> list[tzinfo]:
    words = f" {' '.join(re.findall('[A-Za-z]+', text))} "
    names = filter(re.compile("Africa/|America/|Asia/|Atlantic/|Australia/|Europe/").match, available_timezones())
    return [parse_zone(name) for name in sorted(names) if f" {name.rpartition('/')[2].replace('_', ' ')} " in words]


def has_offset(zone: tzinfo, fixed: tzinfo, year: int) -> bool:
    """Whether a zone has a fixed offset in one of its seasons."""
    return fixed.utcoffset(None) in _offsets_by_name(zone, year).values()


def _abbreviated(text: str) -> str:
    """Separate the words of `DateUTC`, and shorten `Eastern Time` to `EST/EDT`."""
    text = _CAMEL.sub(" ", _JOINED.sub(" ", text))
    for region, names in _LONG_NAMES.items():
        standard, summer = names.split()
        for season, name in (("standard ", standard), ("(daylight|summer) ", summer), ("", f"{standard}/{summer}")):
            text = re.sub(rf"(?i)\b{region} {season}time\b(?! \(mexico)", name, text)
    return text if _OFFSET.search(text.lower()) else _UNIVERSAL.sub("UTC", text)


def labelled_value(note: str) -> str | None:
    """The text after a label such as `Time zone:`, with a bare number as an offset. None without a label."""
    if not (label := ZONE_LABEL.search(note)):
        return None
    value = note[label.end() :].strip(" :=\t")
    number = re.sub(r"^[(\[]?(h|hours?)[)\]]?[ :=]*| ?(h|hours?)$", "", value)
    return offset_text(number) or value


def offset_text(number: str) -> str:
    """`-5`, `-0500` or `-5.0` as `-05:00`. Empty for other text."""
    match = re.fullmatch(r"([-+]?)(0?\d|1[0-4])(?:[.,](0+|50?|75))?", number)
    if match:
        return f"{match[1] or '+'}{match[2]:0>2}:{round(float('0.' + (match[3] or '0')) * 60):02}"
    match = re.fullmatch(r"([-+])(0\d|1[0-4]|\d(?=:)):?(00|30|45)", number)
    return f"{match[1]}{match[2]:0>2}:{match[3]}" if match else ""


def is_zone(text: str, own: tzinfo) -> bool:
    """Whether a cell is nothing but a zone."""
    is_whole = _NAME.fullmatch(text) or _IANA.fullmatch(text) or _OFFSET.fullmatch(text.lower())
    return bool(is_whole and stated_zone(text, own))


@lru_cache(maxsize=1024)
def zone_named(name: str, own: tzinfo, year: int) -> tzinfo | None:
    """The zone of a time that ends with `name`; None if that is unknown, or has several meanings."""
    name = _GERMAN.get(name, name)
    if name in _offsets_by_name(own, year):
        return timezone(_offsets_by_name(own, year)[name])
    if name == "Z":
        return UTC
    if name in _SEVERAL_MEANINGS or not any(form.fullmatch(name) for form in (_NAME, _IANA)):
        is_offset = _OFFSET.fullmatch(name.lower()) or re.fullmatch(r"[-+]\d\d(\d\d)?", name)
        if not is_offset:
            return None
    stated = stated_zone(f"UTC{name}" if name[0] in "+-" else name, own)
    return stated.zone if stated else None


def usual_zone(name: str) -> str:
    """The best known zone with this abbreviation, or an empty string."""
    return _USUAL_ZONE.get(name, "")


def standard_offset(zone: tzinfo, year: int) -> tzinfo:
    """The zone as a device keeps it that ignores daylight saving time."""
    return timezone(min(_offsets_by_name(zone, year).values()))


def zone_option(zone: tzinfo) -> str:
    """The zone as `zone=` takes it."""
    return str(zone).removeprefix("UTC") or "UTC"


def _offsets_by_name(zone: tzinfo, year: int) -> dict[str, timedelta]:
    seasons = (datetime(year, month, 15, tzinfo=zone) for month in (1, 7))
    return {moment.tzname() or "": moment.utcoffset() or timedelta() for moment in seasons}
