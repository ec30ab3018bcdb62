"""Downloads jars from a Maven repository. Recipes list every jar with its checksum, so nothing is resolved."""

from collections.abc import Sequence
from pathlib import Path

from headworks.config.recipes.jars import Jar
from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.foundation.sizes import size
from headworks.operations.services import conda

SOURCE_VARIABLE = "HEADWORKS_MAVEN"
CENTRAL = "https://repo.maven.apache.org/maven2"
SUBDIRECTORY = "maven"  # of a package directory
_CLASSPATH_SCRIPT = b'#!/bin/sh\necho "${0%/*}/*"\n'


def configured_source() -> str:
    """The repository's URL or directory. A custom package source also replaces Maven Central. Raises Refused."""
    packages = conda.configured_source()
    default = CENTRAL if packages == conda.DEFAULT_CHANNEL else f"{packages}/{SUBDIRECTORY}"
    return conda.configured_source(SOURCE_VARIABLE, default)


def export(source: str, jars: Sequence[str], directory: Path, progress: conda.Progress) -> None:
    """Add jars to an offline package directory. Raises Unavailable."""
    _download(source, {directory / SUBDIRECTORY / jar.path: jar for jar in map(Jar.parse, jars)}, progress, DIRECT)


def unpack(source: str, jars: Sequence[str], directory: Path, progress: conda.Progress, outbound: Outbound) -> None:
    """Create a directory with the jars and the command `classpath`. Raises Unavailable or OSError."""
    targets = {directory / f"{jar.group}.{jar.name}.jar": jar for jar in map(Jar.parse, jars)}
    _download(source, targets, progress, outbound)
    files.replace(directory / "classpath", _CLASSPATH_SCRIPT, durable=False)
    for path in (directory, *directory.iterdir()):
        path.chmod(0o644 if path.suffix == ".jar" else 0o755)  # a service may run as another user


def _download(source: str, targets: dict[Path, Jar], progress: conda.Progress, outbound: Outbound) -> None:
    url = source if "://" in source else Path(source).as_uri()
    missing = {path: jar for path, jar in targets.items() if not conda.is_intact(path, {"sha256": jar.sha256})}
    if missing:
        progress(f"fetching {size(sum(jar.size_bytes for jar in missing.values()))} of jars from {source}")
    for path, jar in missing.items():
        record = {"size": jar.size_bytes, "sha256": jar.sha256}
        try:
            conda.download_file(f"{url}/{jar.path}", record, path, lambda _: None, durable=True, outbound=outbound)
        except (OSError, Unavailable, ValueError) as error:
            raise Unavailable(
                f"cannot fetch {jar.name}.jar from {source}: {conda.failure_reason(error)}",
                hint=f"set {SOURCE_VARIABLE} to a mirror of Maven Central, "
                f"or {conda.SOURCE_VARIABLE} to a directory from `hw service fetch`",
            ) from None
