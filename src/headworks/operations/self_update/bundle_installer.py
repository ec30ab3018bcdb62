"""Installs an unpacked bundle. The bundle's header (scripts/artifacts/header.sh) runs this with the bundle's Python.

Root gets all extras at once: `sudo hw` runs that code, so the platform's user must not be able to add to it.

`hw self-update` of earlier versions passes `--prefix`, `--environment`, `--replaces` and `--extras`, which must
therefore keep their meaning. Read next: `installation.py`.
"""

import argparse
import fcntl
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

from headworks.errors import Error, Refused
from headworks.foundation import files
from headworks.host.processes import is_running
from headworks.model.releases.releases import OF_PLATFORM
from headworks.operations.self_update import installation, packages
from headworks.operations.self_update.installation import COMPLETE, CURRENT, INTERPRETER, VERSIONS

SITE_PACKAGES = f"lib/python{sys.version_info.major}.{sys.version_info.minor}/site-packages"
HEALTHY_FOR_S = 15  # the package manager waits for the trial


def main() -> None:
    """Install the bundle, or exit with a message."""
    options = _parse_arguments()
    try:
        fcntl.flock(os.open(options.prefix, os.O_RDONLY), fcntl.LOCK_EX)
        for unpacked in options.prefix.glob(".unpacked-*"):
            if unpacked != options.unpacked and not is_running(int(unpacked.name.partition("-")[2])):
                shutil.rmtree(unpacked)
        if options.environment:
            _install_for_platform(options)
        else:
            _install_command(options)
    except (Error, OSError) as error:
        sys.exit(f"cannot install Headworks {options.version}: {error.message if isinstance(error, Error) else error}")
    except KeyboardInterrupt:
        sys.exit("the installation was interrupted; it is safe to repeat it")


def _parse_arguments() -> argparse.Namespace:
    def resolved(text: str) -> Path:
        return Path(text).resolve()

    is_root = os.geteuid() == 0
    parser = argparse.ArgumentParser(prog="bundle", usage="sh FILE --help", allow_abbrev=False, add_help=False)
    parser.add_argument("unpacked", type=resolved)
    parser.add_argument("version")
    parser.add_argument("checksum")
    parser.add_argument("--prefix", type=resolved)
    parser.add_argument("--bin", type=Path, default="/usr/local/bin" if is_root else os.path.expanduser("~/.local/bin"))
    parser.add_argument("--extras", default="all" if is_root else "none")
    parser.add_argument("--switch", help="the home of a platform that must accept the version first")
    parser.add_argument("--environment", type=resolved, help="only fill this directory")
    parser.add_argument("--replaces", help="with --environment: the interpreter whose extras are needed")
    return parser.parse_args()


def _install_for_platform(options: argparse.Namespace) -> None:
    previous = packages.inspect_python(options.replaces).path
    extras = _select_extras(options, previous)
    interpreter = installation.add_interpreter(options.prefix, options.unpacked / "python")
    _create_environment(options.unpacked, options.environment, interpreter)
    _add_extras(options.environment, extras, previous)


def _install_command(options: argparse.Namespace) -> None:
    prefix = options.prefix
    version = prefix / VERSIONS / f"{options.version}+{options.checksum[:8]}"
    previous = [str(path) for path in prefix.glob(f"{CURRENT}/lib/*/site-packages")]
    extras = _select_extras(options, previous)
    command = options.bin / "hw"
    options.bin.mkdir(parents=True, exist_ok=True)
    if not os.access(options.bin, os.W_OK) or (command.exists() and not command.is_symlink()):
        raise Refused(f"{command} cannot be replaced; choose another directory with --bin")
    interpreter = installation.add_interpreter(prefix, options.unpacked / "python")
    if version.is_symlink():
        version.unlink()
    if not installation.is_installed_version(version):
        shutil.rmtree(version, ignore_errors=True)
        _create_environment(options.unpacked, version, interpreter)
    _add_extras(version, extras, previous)
    files.sync_tree(version)
    if not installation.is_installed_version(version):
        files.replace(version / COMPLETE, options.checksum.encode(), durable=True, mode=0o644)
        os.utime(version / COMPLETE, (0, 0))  # if the platform rejects it, it is the first to be deleted
    if options.switch:
        print("testing the new version, then switching the platform to it", flush=True)
        update = [
            version / "bin/hw",
            "--home",
            options.switch,
            "self-update",
            f"--healthy-for={HEALTHY_FOR_S}",
            version,
        ]
        if subprocess.run(update, cwd="/", check=False).returncode:
            raise Error("the platform did not accept it; see above")
    installation.activate(version)
    target = f"{prefix}/{CURRENT}/bin/hw"
    replaces_other = command.exists() and os.readlink(command) != target
    if replaces_other:
        print(f"{command} no longer runs {os.readlink(command)}, which stays installed")
    files.link(command, target)
    print(f"installed Headworks {options.version} in {prefix}, with the command {command}")
    if not options.switch and (previous or replaces_other):
        print(f"to switch a running platform to this version: hw self-update {prefix / CURRENT}")
    if os.geteuid() and shutil.which("hw") != str(command):
        print(f'to run it as `hw`: export PATH="{options.bin}:$PATH"')


def _select_extras(options: argparse.Namespace, previous: list[str]) -> set[str]:
    """The requested extras, and those on the previous version's module search path."""
    available = _available_extras(options.unpacked / "environment")
    requested = available if options.extras == "all" else set(options.extras.split(",")) - {"none", ""}
    if unknown := requested - available:
        raise Refused(f"unknown extra {', '.join(sorted(unknown))}; choose from {', '.join(sorted(available))}")
    return requested | available.intersection(packages.extras_of(packages.installed(previous)))


def _available_extras(environment: Path) -> set[str]:
    metadata = packages.installed([str(environment / SITE_PACKAGES)])[OF_PLATFORM].metadata
    return set(metadata.get_all("Provides-Extra", [])) - packages.DEVELOPMENT_EXTRAS


def _create_environment(unpacked: Path, environment: Path, interpreter: Path) -> None:
    environment.mkdir(parents=True, exist_ok=True)
    (environment / INTERPRETER).symlink_to(interpreter)
    installation.link_tree(unpacked / "environment", environment)
    programs = installation.stable_path(interpreter) / "bin"
    for name in ("python", "python3"):
        (environment / "bin" / name).symlink_to(programs / name)
    settings = f"home = {programs}\ninclude-system-site-packages = false\nversion = {platform.python_version()}\n"
    (environment / "pyvenv.cfg").write_text(settings)
    packages.mark_as_owned(environment, "bundle")


def _add_extras(environment: Path, extras: Collection[str], previous: list[str]) -> None:
    """Install extras from the bundle's wheels, which are deleted once all are installed."""
    site_packages = environment / SITE_PACKAGES
    wheels = environment / packages.WHEELS
    present = packages.installed([str(site_packages)])
    if set(extras) <= set(packages.extras_of(present)):
        return
    print(f"installing the extras {', '.join(sorted(extras))}", flush=True)
    reusable = packages.installed([path for path in previous if path.endswith(SITE_PACKAGES)])
    for name, version in map(packages.wheel_identity, wheels.iterdir()):
        if name not in present and name in reusable and reusable[name].version == version:
            packages.link_package(reusable[name], environment, site_packages)
    python = [str(environment / "bin/python"), "-I", "-m"]
    options = ["--quiet", "--no-index", "--no-compile", "--no-cache-dir", f"--find-links={wheels}"]
    pip = [*python, "pip", "--isolated", "install", *options, f"{OF_PLATFORM}[{','.join(extras)}]"]
    if subprocess.run(pip, cwd="/", env={"PIP_CONFIG_FILE": os.devnull}, check=False).returncode:
        raise Error("pip failed to install the extras; see above")
    print("compiling the extras", flush=True)
    compile_options = ["-qq", "-j0", "-x", "/site-packages/(headworks|.*/tests)/"]
    subprocess.run([*python, "compileall", *compile_options, site_packages], check=False)  # only saves time later
    packages.relocate_scripts(environment)
    if _available_extras(environment) <= set(extras):
        for wheel in wheels.iterdir():
            wheel.unlink()
