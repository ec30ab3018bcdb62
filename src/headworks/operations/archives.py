"""Finds the files of a stage's Parquet target, for `hw query` and for charts."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.connectors.table import TARGETS, connectors_of
from headworks.errors import NotFound, Refused
from headworks.extras import install_command, is_installed
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stages import Address, StageSpec, group_of
from headworks.names import short, split_app
from headworks.stage.positions.claims import TAG

FILE_KINDS = ("parquet", "s3")


class ArchiveFile(NamedTuple):
    """`content` is a local file, or a downloaded object."""

    writer: str
    name: str
    content: Path | bytes


def archive_stages(platform: PlatformSpec, kind: str = "") -> dict[str, UnitSpec]:
    """The stages with a target of this kind, or of any in `FILE_KINDS`, by short name."""
    return {short(key): unit for key, unit in platform.units.items() if unit.stage and _targets(unit.stage, kind)}


class ParquetArchive:
    """The first Parquet target of a stage. `warning` is set if it has others."""

    def __init__(self, home: Path, platform: PlatformSpec, unit: UnitSpec, kind: str = "") -> None:
        from headworks.system.runs.spawn_request import Installation, expand

        launch = expand(Installation(str(home), secret=b""), platform, unit, f"{unit.full_name}#0")
        stage, name = msgspec.json.decode(launch.env["HEADWORKS_STAGE"], type=StageSpec), short(unit.full_name)
        targets = _targets(stage, kind)
        if not targets or TARGETS[targets[0].kind].problem(targets[0]):
            raise Refused(f"cannot read {name}: its target address is invalid", hint=f"hw why {name}")
        self._name, self._target, self._directory = name, targets[0], launch.directory
        if not is_installed(extra := self._target.kind):
            message = f"cannot read {self._target.shown}: the extra `{extra}` is not installed"
            raise Refused(message, hint=install_command(extra))
        from headworks.stage.archives.parquet import RECOMPUTED, file_prefix

        prefix = re.escape(file_prefix(group_of(stage.position_name(*split_app(unit.full_name)), self._target)))
        writer = f"{TAG.pattern}|{re.escape(RECOMPUTED)}"
        self._pattern = re.compile(rf"(?P<date>date=[\d-]+/)?{prefix}(?P<writer>{writer})?-\d+\.parquet")
        self.warning = f"{name} has several Parquet targets; reading {self._target.shown}" if targets[1:] else ""

    def files(self, period: range, *, newest_first: bool = False) -> Iterator[ArchiveFile]:
        """At least one file, and all that may have records of the period. Objects are downloaded on demand."""
        step = -1 if newest_first else 1
        if self._target.kind != "s3":
            root = Path(self._directory, self._target.place).resolve(strict=True)
            names = [str(path.relative_to(root)) for path in (*root.iterdir(), *root.glob("date=*/*"))]
            yield from (
                ArchiveFile(match["writer"], match[0], root / match[0])
                for match in self._match_stage_files(names)[::step]
            )
            return
        from headworks.stage.archives.bucket import Bucket
        from headworks.stage.archives.parquet_s3 import date_directory

        bucket, first, last = Bucket(self._target), date_directory(period[0]), date_directory(period[-1])
        with chdir(self._directory):  # the address may name a relative certificate file
            matches = self._match_stage_files(bucket.names())
        selected = [match for match in matches if first <= (match["date"] or first) <= last]
        for match in selected[::step] or matches[-1:]:
            with chdir(self._directory):
                content = bucket.download(match[0])
            yield ArchiveFile(match["writer"], match[0], content)

    def _match_stage_files(self, names: list[str]) -> list[re.Match[str]]:
        if matches := [match for name in sorted(names) if (match := self._pattern.fullmatch(name))]:
            return matches
        hint = "the stage writes a file after each `every` interval (default: 1h), and when it stops"
        raise NotFound(f"cannot read {self._name}: {self._target.shown} has no files of this stage", hint=hint)


def _targets(stage: StageSpec, kind: str) -> list[Address]:
    return [address for _, address, _ in connectors_of(stage) if address.kind in ((kind,) if kind else FILE_KINDS)]
