"""Sets secrets through the command line, and observes the values that units receive."""

import subprocess
from pathlib import Path

from support.cli import COMMAND_S, HW, Done, Site

SERVICE = "command: [sleep, '86400'], ready: spawned, upgrade: {healthy_for: 100ms}"


def set_secret(here: Site, name: str, value: str, *options: str) -> Done:
    """Run `hw secret set` with the value on stdin."""
    command = [HW, "secret", "set", name, *options]
    result = subprocess.run(
        command, env=here.environment(), input=value, capture_output=True, text=True, timeout=COMMAND_S, check=False
    )
    return Done(result.returncode, result.stdout, result.stderr)


def received(here: Site, unit: str, variable: str = "VALUE") -> str:
    """A variable in the environment of a running service."""
    entries = Path(f"/proc/{here.until(unit, 'ready')['pid']}/environ").read_text().split("\0")
    return dict(entry.split("=", 1) for entry in entries if entry)[variable]


def statuses(here: Site, name: str) -> dict[str, str]:
    """The status of a secret by node."""
    entries = here.hw("secret", "ls", "--json").json["secrets"]
    return {entry["node"]: entry["status"] for entry in entries if entry["name"] == name}


def deploy(here: Site, release: str, settings: str) -> Done:
    """Deploy a release of the app `shop`."""
    source = here.root / "shop"
    source.mkdir(exist_ok=True)
    (source / "app.yaml").write_text(f"app: shop\nrelease: '{release}'\n{settings}")
    return here.hw("deploy", str(source))
