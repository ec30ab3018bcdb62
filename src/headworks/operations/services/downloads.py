"""Announces and installs the conda packages of services with `use:` or `proxy:`."""

from pathlib import Path

from headworks.client import Answer
from headworks.errors import Error
from headworks.home import Layout
from headworks.operations.listener import Reporter
lazy from headworks.client.store_file import stored_units
lazy from headworks.config import Loaded
lazy from headworks.config.needed_extras import platform_extras, unit_extras
lazy from headworks.config.recipes.pins import PinnedPrograms, read_pins
lazy from headworks.operations.extra_packages import install_extras
lazy from headworks.operations.images import pull_images
lazy from headworks.operations.proxy_setup import NGINX_PACKAGES, ensure_nginx, has_nginx, uses_proxy
lazy from headworks.operations.services import conda, maven
lazy from headworks.operations.services.packages import install_pinned


def planned_downloads(home: Path, loaded: Loaded) -> list[Answer]:
    """The downloads that applying this configuration requires. Makes no network request."""
    services = _missing_programs(home, loaded).items()
    missing = [(name, programs.packages) for name, programs in services if not programs.has_packages(home)]
    if uses_proxy(loaded.spec.units.values()) and not has_nginx(home):
        missing.append(("proxy", NGINX_PACKAGES))
    if not missing and not services:
        return []
    rows = [(name, list(packages), conda.configured_source()) for name, packages in missing]
    for name, programs in services:
        if not programs.has_jars(home):
            rows.append((name, programs.jars[0].split()[:1], maven.configured_source()))
    return [{"service": name, "packages": packages, "source": source} for name, packages, source in rows]


def download_lines(downloads: list[Answer]) -> list[str]:
    """The text form of `planned_downloads`."""
    return [f"download for {row['service']}: {' '.join(row['packages'])} from {row['source']}" for row in downloads]


def install_programs(report: Reporter, home: Path, loaded: Loaded) -> None:
    """Perform the planned downloads, install extras, and pull container images."""
    if needed := platform_extras(loaded.spec):
        install_extras(report, home, needed)
    if any(unit.container for unit in loaded.spec.units.values()):
        pull_images(str(home.absolute()), loaded.spec.units.values(), report)
    if uses_proxy(loaded.spec.units.values()):
        ensure_nginx(home, report)
    if missing := _missing_programs(home, loaded):
        existing = read_pins(home)
        # Services may share an environment, whose version must suit those that already have data.
        for name in sorted(missing, key=lambda name: name not in existing):
            _install(report, home, missing[name], is_new=name not in existing)


def reinstall_nginx(report: Reporter, home: Path) -> None:
    """Install nginx if the home needs it. A failure is only a warning."""
    try:
        if (home / Layout.PROXY_USED).exists():
            ensure_nginx(home, report)
    except Error as error:
        report(f"warning: nginx is missing, which `proxy:` requires\n{error}", "yellow")


def reinstall_extras(report: Reporter, home: Path) -> None:
    """Install the extras of the stored units. A failure is only a warning."""
    try:
        install_extras(report, home, unit_extras(stored_units(home)))
    except Error as error:
        report(f"warning: {error}", "yellow")


def reinstall_programs(report: Reporter, home: Path) -> None:
    """Install pinned packages that are missing, as after a restore. A failure must not keep other units down."""
    reinstall_nginx(report, home)
    reinstall_extras(report, home)
    if not (home / Layout.SERVICE_PINS).is_dir():
        return
    try:
        pins = read_pins(home)
    except Error as error:
        report(f"warning: {error}", "yellow")
        return
    for name, pin in pins.items():
        try:
            if not pin.programs.is_installed(home):
                _install(report, home, pin.programs)
            elif not all("${home}" in path or Path(path).is_dir() for path in pin.programs.directories):
                report(f"warning: the programs of {name} are missing; `hw up DIRECTORY` installs them", "yellow")
        except Error as error:
            report(f"warning: the programs of {name} are missing\n{error}", "yellow")


def _missing_programs(home: Path, loaded: Loaded) -> dict[str, PinnedPrograms]:
    services = loaded.provisioning.services.items()
    return {name: pin.programs for name, (_, pin) in services if not pin.programs.is_installed(home)}


def _install(report: Reporter, home: Path, programs: PinnedPrograms, *, is_new: bool = False) -> None:
    install_pinned(home, programs, report, is_new=is_new)
