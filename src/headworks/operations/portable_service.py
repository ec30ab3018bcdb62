"""The platform's service on Windows and macOS. For systemd, see `machine/systemd_service.py`."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from headworks.client.find_home import command, not_running
from headworks.errors import Denied, NotFound, Refused
from headworks.home import Layout
from headworks.host.boot_process import boot_argv, hello
from headworks.host.service_code import require_protected_code, service_name
from headworks.native import services
from headworks.native.service_definition import ServiceDefinition
from headworks.operations.listener import Reporter


def definition_of(home: Path) -> ServiceDefinition:
    """The service that runs this home's boot process."""
    if not (home / Layout.RUNTIME).exists():
        raise Refused(f"cannot install a service: no platform exists in {home}", hint=not_running(home).hint)
    user = services.user_of(home / Layout.RUNTIME)
    return ServiceDefinition(service_name(home), boot_argv(home), user, home / Layout.BOOT_LOG, home / Layout.BOOT_PID)


def install(report: Reporter, home: Path, ask_password: Callable[[str], str]) -> None:
    """Install the service without starting it."""
    service = definition_of(home)
    with _explained("install"):
        require_protected_code(home, "install")
    password = ask_password(service.user) if services.NEEDS_PASSWORD else ""
    with _explained("install"):
        report(services.install(service, password))
    warn_if_outside(report, home)


def uninstall(report: Reporter, home: Path) -> None:
    """Remove the service. The platform keeps running."""
    name = service_name(home)
    if not services.is_installed(name):
        raise NotFound(f"cannot find the service {name}", hint="select a platform with --home NAME; `hw ls` lists them")
    with _explained("remove"):
        services.remove(name)
    report(f"removed the service {name}; the platform no longer starts at boot")


def start_service(home: Path) -> bool:
    """Start the boot process through its service. Returns False if there is none, or it does not start."""
    name = service_name(home)
    if services.requires_protected_code(name):
        with suppress(OSError):  # the platform reports this as a condition
            require_protected_code(home, "start")
    return services.is_installed(name) and services.start(name)


def warn_if_outside(report: Reporter, home: Path) -> None:
    """Warn if the platform has a service but runs outside it."""
    if services.is_installed(service_name(home)) and (reply := hello(home)) and not reply["guarded"]:
        hw = command(home)
        start = services.start_command(service_name(home)) or f"{hw} up -d"
        report(
            "the platform is running outside its service, so it may stop when you log out\n"
            f"to move it there (restarts all units), run `{hw} down` and `{start}`",
            "yellow",
        )


@contextmanager
def _explained(action: str) -> Iterator[None]:
    try:
        yield
    except PermissionError:
        raise Denied(f"cannot {action} the service: access is denied", hint="run this as an administrator") from None
    except OSError as error:
        raise Refused(f"cannot {action} the service: {error.strerror}") from None
