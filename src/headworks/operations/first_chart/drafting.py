"""Discovers a device, drafts the files of its platform, and runs their stages once in a temporary directory.

The readings come from the drafted stages, not from the discovery, so they show what the platform will store.
"""

import json
import os
import re
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from pkgutil import resolve_name
from typing import NamedTuple, cast

from headworks import extras
from headworks.config import Checks, ConfigError, Loaded, load
from headworks.config.building.implied_units import archive_name
from headworks.config.importers.merging import free_name, plain_name
from headworks.config.needed_extras import platform_extras
from headworks.config.reading.locate import FILE_NAME
from headworks.config.secret_files import SecretFiles, check_value
from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundDevice
from headworks.connector_api.fields import ARRIVAL
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.registry import SOURCES, parse_address
from headworks.errors import Error, NotFound, Refused
from headworks.foundation import installer
from headworks.foundation.sizes import first_few
from headworks.model.access.secrets import next_version
from headworks.native.private_directories import make_private_directory
from headworks.operations.extra_packages import install_extras
from headworks.operations.first_chart.device_url import DeviceUrl, parse_url, without_passwords
from headworks.operations.first_chart.panels import FirstReading, choose_charts, choose_example
from headworks.operations.first_chart.platform_text import StageDraft, platform_text
from headworks.operations.first_chart.tag_lists import discovered_list, given_list, plain_text
from headworks.operations.listener import Reporter
from headworks.operations.local_zone import local_zone
from headworks.operations.platform_start import home_mode
from headworks.operations.topics.source_sample import sample_source
from headworks.operations.working_copy import WorkingCopy
from headworks.stage.offline.runner import OfflineStage, Output, Runner, stage_process
from headworks.stage.transforms.field_proposal import ProposedFields, proposed_fields
from headworks.streams.log.record_batch import Record

STAGE_NAME_CHARS_MAX = 30
WARNING_CHARS_MAX = 1000
_DEVICE_FIELD = re.compile(r"(device|meter|sensor|station|tag)(_?(id|name))?")
_METADATA = ("quality", "status", "source_time", "unit", ARRIVAL)  # fields that sources add to their readings


class InitOrder(NamedTuple):
    """The arguments of the command, and the platform that it creates."""

    url: str
    tags: str | None
    wait_s: float
    platform: str
    directory: Path
    home: Path


@dataclass
class Draft:
    """`files` are relative to the platform's directory. `extras` are those that the platform needs."""

    files: dict[Path, bytes] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    readings: list[FirstReading] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    extras: list[str] = field(default_factory=list)


def draft_platform(report: Reporter, order: InitOrder) -> Draft:
    """Raises an Error if the device cannot be read."""
    url = parse_url(order.url)
    _check_tags(url, order.tags)
    _require_extras(report, url, order.home)
    draft = Draft()
    if order.tags:
        source = without_passwords(_with_interval(url.text, url), draft.secrets, SecretFiles(order.home).names())
        stages = [StageDraft("device", source, tags=given_list(order.tags, order.directory))]
        messages = dict[str, Sequence[Record]]()
    else:
        report(f"discovering the contents of {url.address.shown}")
        request = DiscoveryRequest(url.address, order.wait_s)
        discovery = cast(Discovery, resolve_name(url.connector.discover)(request))
        draft.warnings += discovery.warnings
        stages, messages = _discovered_stages(draft, url, discovery.devices, order.home)
    with tempfile.TemporaryDirectory(prefix="hw-init-") as temporary:
        _try_out(draft, order.platform, stages, messages, Path(temporary))
    draft.files |= {tags.file: tags.content for stage in stages if (tags := stage.tags) and not tags.is_in_place}
    draft.warnings = [plain_text(warning, WARNING_CHARS_MAX) for warning in dict.fromkeys(draft.warnings) if warning]
    return draft


def store_secrets(home: Path, secrets: Mapping[str, str]) -> None:
    """As `hw secret set` does before the first start."""
    files = SecretFiles(home)
    for name, value in secrets.items():
        check_value(name, value)
        make_private_directory(home, home_mode())
        files.write(name, value, next_version((), time.time(), files.new_lineage()))


def _check_tags(url: DeviceUrl, tags: str | None) -> None:
    title = url.connector.scheme.title
    if tags and not url.connector.tags:
        raise Refused(f"cannot use --tags: a source for {title} has no list", hint="omit the option")
    if not (tags or url.connector.discover):
        assert url.connector.tags, title
        columns = ", ".join(url.connector.tags.columns)
        hint = f"add `--tags FILE` with the vendor's list as CSV or XLSX, or write one with the columns {columns}"
        raise Refused(f"cannot discover the contents of {url.address.shown}: {title} does not list them", hint=hint)


def _require_extras(report: Reporter, url: DeviceUrl, home: Path) -> None:
    needed = list(filter(None, (url.connector.scheme.extra, *url.connector.more_extras(url.address))))
    install_extras(report, home, needed)
    if missing := [extra for extra in needed if not extras.is_installed(extra)]:
        message = f"cannot use {url.connector.scheme.title}: the extra `{missing[0]}` is not installed"
        raise Refused(message, hint=installer.install_command(",".join(missing)), code="missing_package")


def _with_interval(source: str, url: DeviceUrl) -> str:
    every = url.connector.suggested_every
    if not every or "every" in parse_address(source).options:
        return source
    return f"{source}{'&' if '?' in source else '?'}every={every}"


def _discovered_stages(
    draft: Draft, url: DeviceUrl, devices: Sequence[FoundDevice], home: Path
) -> tuple[list[StageDraft], dict[str, Sequence[Record]]]:
    """The stages, and the sample messages of those that have some."""
    stages = list[StageDraft]()
    messages = dict[str, Sequence[Record]]()
    names = {archive_name("readings")}
    types = dict[str, str]()
    for device in devices:
        name = free_name(plain_name(device.name).lower()[:STAGE_NAME_CHARS_MAX] or "device", names)
        text = _with_interval(device.source or url.text, url)
        stage = StageDraft(name, "", device.description)
        if device.messages:
            if device.needs_fields:
                stage = stage._replace(fields=_with_distinct_names(proposed_fields(device.messages), types))
            messages[name] = device.messages
        elif device.points:
            tags, skipped = discovered_list(name, device.points, parse_address(text), url.connector)
            stage = stage._replace(tags=tags)
            if skipped:
                draft.warnings.append(f"skipped values whose address a list cannot hold: {first_few(skipped)}")
        if stage.tags or device.messages:
            stages.append(stage._replace(source=without_passwords(text, draft.secrets, SecretFiles(home).names())))
        else:
            draft.warnings.append(f"{device.name or 'the device'} has no readable values")
    if not stages:
        hint = "\n".join(plain_text(warning, WARNING_CHARS_MAX) for warning in draft.warnings)
        raise NotFound(f"cannot find any readable value at {url.address.shown}", hint=hint)
    return stages, messages


def _with_distinct_names(fields: ProposedFields, types: dict[str, str]) -> ProposedFields:
    """The stages share a topic, whose history has one type for each field. `types` has those chosen so far."""
    entries = {}
    for name, definition in fields.entries.items():
        path, _, kind = definition.rpartition(" ")
        if name == "time" or types.setdefault(name, kind) == kind:
            entries[name] = definition
        else:
            entries[f"{name[:50]}_{kind}"] = f"{path or name} {kind}"
    return fields._replace(entries=entries)


def _try_out(
    draft: Draft, platform: str, stages: Sequence[StageDraft], messages: Mapping[str, Sequence[Record]], root: Path
) -> None:
    """Read each stage once, and then add the configuration with its dashboard. One responding device suffices."""
    home = root / "home"
    directory = root / "platform"
    directory.mkdir()
    store_secrets(home, draft.secrets)
    for tags in filter(None, (stage.tags for stage in stages)):
        (directory / tags.file).write_bytes(tags.content)
    copy = WorkingCopy(_load(platform_text(platform, stages, ()), directory, home).spec)
    failures = []
    for stage in stages:
        expanded = copy.expanded(copy.platform.units[f"main/{stage.name}"], str(home))
        try:
            records = messages.get(stage.name) or _poll(draft, stage.name, expanded, home)
        except Error as error:
            failures.append(error)
            continue
        results = _results(draft, expanded, records)
        draft.readings += _readings(stage.name, expanded, results)
        draft.warnings.append(_shared_key_warning(stage.name, results))
    if len(failures) == len(stages):
        raise failures[0]
    draft.warnings += [error.message for error in failures]
    if not (charts := choose_charts(draft.readings)):
        draft.warnings.append("no reading is a number, so there is no dashboard; the console shows them under Devices")
    text = platform_text(platform, stages, charts, zone=local_zone(), example=choose_example(draft.readings))
    loaded = _load(text, directory, home)
    draft.warnings += ["; ".join(filter(None, (warning.message, warning.hint))) for warning in loaded.warnings]
    draft.extras = sorted(platform_extras(loaded.spec))
    draft.files[Path(FILE_NAME)] = text.encode()


def _load(text: str, directory: Path, home: Path) -> Loaded:
    """The user has not seen the file, so errors are reported without their location in it."""
    (directory / FILE_NAME).write_text(text)
    try:
        return load(directory, checks=Checks(environment=dict(os.environ), home=str(home)))
    except ConfigError as error:
        lines = ["; ".join(filter(None, (problem.message, problem.hint))) for problem in error.errors]
        if any(problem.source_line.lstrip().startswith("tags:") for problem in error.errors):
            lines.append("options follow the name of the list, as in --tags 'list.csv?skip=7&base=1'")
        raise Refused("cannot write a valid stage for this device", hint="\n".join(lines)) from None


def _poll(draft: Draft, name: str, stage: OfflineStage, home: Path) -> Sequence[Record]:
    with stage_process(stage):
        preview = sample_source(str(home), name, stage.spec, 1)
    draft.warnings.append(preview.warning)
    return preview.records


def _results(draft: Draft, stage: OfflineStage, records: Sequence[Record]) -> list[Record]:
    outputs = list[Output]()
    with closing(Runner([stage], outputs.append)) as runner:
        runner.feed(stage.name, records)
        draft.warnings += runner.warnings.values()
    draft.warnings += [f"would be dead-lettered: {reason}" for output in outputs for _, reason in output.rejected[:1]]
    return [record for output in outputs for record in output.records]


def _shared_key_warning(stage: str, records: Sequence[Record]) -> str:
    """A file with the columns `time,meter,kwh` has several devices, but all its rows get the same key."""
    first = dict[tuple[bytes | None, str], object]()
    for record in records:
        for name, value in json.loads(record.value or b"{}").items():
            if (
                _DEVICE_FIELD.fullmatch(name)
                and value is not None
                and first.setdefault((record.key, name), value) != value
            ):
                remedy = f"add `sql: select *, {name} as key from records` to the stage {stage}"
                return f"`{name}` seems to name several devices, whose readings would be mixed; {remedy}"
    return ""


def _readings(name: str, stage: OfflineStage, records: Sequence[Record]) -> Iterator[FirstReading]:
    units = {row["name"]: row.get("unit") or "" for row in unpack(stage.spec.tags)}
    declared = {*units, *dict(stage.spec.fields)}
    connector = SOURCES[parse_address(stage.spec.source).kind]
    for key, record in {record.key: record for record in records}.items():
        device = (key or b"").decode(errors="replace")
        fields = json.loads(record.value or b"{}")
        hidden = ({*_METADATA} - declared) | {*connector.hidden_fields(fields, fields.get("quality", "good"))}
        for field_name, value in fields.items():
            if field_name not in hidden:
                unit = units.get(field_name if field_name in units else device, "")
                yield FirstReading(name, device, field_name, value, unit)
