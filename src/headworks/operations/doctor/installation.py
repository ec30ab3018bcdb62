"""Checks for damage that a power cut or an operating system upgrade does to an installation."""

import site
from collections.abc import Iterator
from pathlib import Path

from headworks.home import Layout
from headworks.host import launcher, needrestart, platform_versions, sshd, systemd
from headworks.host.empty_files import emptied_package_files, is_empty
from headworks.operations.doctor import CheckedPlatform, Problem
from headworks.operations.machine import nginx_service, systemd_service

FROM_BACKUP = "restore the file from a backup"
# Files that are never empty and that Headworks cannot repair by itself, with the fix for each pattern.
HOME_FILES = {
    Layout.APPLIED_FILES: "hw apply DIRECTORY",
    f"{Layout.TOPIC_SCHEMAS}/*/*.json": f"{FROM_BACKUP}, or delete it; the version in use is repaired at startup",
    f"{Layout.NODE_FOLDER}/*.pem": f"{FROM_BACKUP}, or join the node again",
    f"{Layout.PLATFORM_VERSIONS}/{launcher.FILE}": "hw up, then hw self-update FILE",
}


def empty_files(platform: CheckedPlatform) -> Iterator[Problem]:
    """No configuration file was emptied by a power cut"""
    fixes = {path: fix for pattern, fix in HOME_FILES.items() for path in sorted(platform.home.glob(pattern))}
    unit = f"{systemd_service.unit_name(platform.home.name)}.service"
    fixes[systemd.units_directory() / unit] = "hw install-service"
    for path in (systemd.SYSTEM_UNITS / unit, needrestart.EXCEPTIONS):
        fixes[path] = "sudo hw install-service"
    for path in (systemd.SYSTEM_UNITS / f"{nginx_service.SERVICE}.service", nginx_service.CONFIGURATION):
        fixes[path] = "sudo hw install-nginx"
    for path, fix in fixes.items():
        if is_empty(path):
            yield Problem(f"{path} is empty, probably after a power cut", fix)


def package_files(platform: CheckedPlatform) -> Iterator[Problem]:
    """No file of Headworks or a plugin was emptied by a power cut"""
    fixes = {Path(path): "pip install --force-reinstall PACKAGE" for path in site.getsitepackages()}
    for plugin in sorted((platform.home / Layout.PLUGINS).glob("*")):
        fixes[plugin] = f"reinstall {plugin.name} with `hw plugin add`"
    versions = platform_versions.versions_of(platform.home)
    if versions and (current := versions.get(versions.current)) and current.is_installed_here:
        for directory in platform_versions.environment(platform.home, current).glob("lib/python*/site-packages"):
            fixes[directory] = platform_versions.REINSTALL
    for directory, fix in fixes.items():
        if damaged := list(emptied_package_files(directory)):
            subject = f"{damaged[0]} and {len(damaged) - 1} more are" if damaged[1:] else f"{damaged[0]} is"
            yield Problem(f"{subject} empty, probably after a power cut", fix)


def platform_version(platform: CheckedPlatform) -> Iterator[Problem]:
    """The version installed by `hw self-update` can start"""
    if problem := platform_versions.broken_version(platform.home):
        yield Problem(problem, platform_versions.REINSTALL)


def ssh_penalties(platform: CheckedPlatform) -> Iterator[Problem]:
    """Failed logins cannot block ssh on port 443 for everyone"""
    if (host := nginx_service.ssh_upstream()) and (source := sshd.penalized_source(host)):
        yield Problem(*sshd.penalty_warning(source))


CHECKS = (empty_files, package_files, platform_version, ssh_penalties)
