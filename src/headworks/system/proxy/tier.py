"""One nginx of the proxy: its supervised process, and the configuration that it has loaded."""

import hashlib
from contextlib import suppress
from pathlib import Path
lazy import grp  # Windows lacks it

from headworks.host.processes import arguments, process_tree
from headworks.native.accounts import account_named, effective_uid
from headworks.nodes.nginx import WORKERS, NginxBinary
from headworks.nodes.virtual_hosts import REQUEST_LOGS
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.ports.nginx_control import NginxControl
from headworks.system.cluster.ports.published_ports import GRACE_S, RANK
from headworks.system.processes.own_process import OwnProcess, ProcessSpec
from headworks.system.proxy.configuration import EDGE, HOLD, ROUTER, nginx_conf


def _worker_user() -> str:
    """The workers' user and group under root. The default group of conda-forge's nginx does not exist on Debian."""
    if effective_uid() == 0:
        with suppress(KeyError):  # nginx then reports the missing account
            return f"nobody {grp.getgrgid(account_named('nobody').pw_gid).gr_name}"
    return ""


def create_directories(top: Path) -> None:
    """Let unprivileged workers reach the sockets. Blocks."""
    for directory in (top, *(top / name for name in (EDGE, ROUTER, HOLD))):
        if not directory.exists() or not directory.stat().st_mode & 0o001:
            directory.mkdir(exist_ok=True)
            directory.chmod(0o711)
    (top / REQUEST_LOGS).mkdir(mode=0o700, exist_ok=True)


class ProxyTier:
    """Runs `binary` in `directory`; None means that the tier is not needed."""

    def __init__(self, directory: Path, boot: BootConnection) -> None:
        self.directory = directory
        self.binary: NginxBinary | None = None
        self.control = NginxControl(directory, "the proxied services", b"GET /\r\n")  # HTTP/0.9 returns only the body
        self.process = OwnProcess(boot, f"@{directory.name}", self._spec)

    def load(self, servers: str) -> bool:
        """Load a configuration, and return whether it handles all new connections by now. Blocks."""
        user = _worker_user()
        digest = hashlib.blake2b(nginx_conf(servers, "", user).encode(), digest_size=16).hexdigest()
        is_loaded = self.control.load_text(nginx_conf(servers, digest, user), digest)
        return is_loaded and sum(b"shutting down" not in title for title in self._workers()) <= WORKERS

    def has_old_workers(self) -> bool:
        """Whether requests from before the last reload are still open. Blocks."""
        return len(self._workers()) > WORKERS

    def _workers(self) -> list[bytes]:
        master = self.control.pid()
        return [title for pid in process_tree(master) - {master} if (title := arguments(pid))] if master else []

    def _spec(self) -> ProcessSpec | None:
        if self.binary is None or not self.control.file.exists():
            return None
        return ProcessSpec(
            folder=self.directory,
            module="headworks.nodes.run_nginx",
            arguments=(str(self.control.file), self.binary.path),
            code=(),  # an update of Headworks must not interrupt traffic
            grace_s=GRACE_S,
            rank=RANK,
            settings=str(self.binary.version),  # an older master process may reject the new syntax
            is_unresponsive=self.control.is_unresponsive,
        )
