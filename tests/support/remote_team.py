"""A platform behind a real SSH server, and people who use it from their own directories."""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.cli import COMMAND_S, HW, Done, Site, site
from support.ssh_server import ssh_server


class Laptop:
    """One person's key and checkout."""

    def __init__(self, team: Team, name: str, key: Path, address: str) -> None:
        self.folder = team.site.root / name / "work"
        self.folder.mkdir(parents=True)
        self.ssh = [str(key) if word == str(team.key) else word for word in team.ssh]
        self.env = team.site.environment(HOME=str(self.folder.parent), HEADWORKS_HOME=address, USER=name)
        self.env["HEADWORKS_SSH"] = self.env["GIT_SSH_COMMAND"] = shlex.join(self.ssh)

    def run(self, *command: str, stdin: str = "") -> Done:
        options: dict[str, Any] = {"env": self.env, "cwd": self.folder, "timeout": COMMAND_S}
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, **options)
        return Done(result.returncode, result.stdout, result.stderr)

    def hw(self, *words: str, stdin: str = "") -> Done:
        return self.run(HW, *words, stdin=stdin)

    @contextmanager
    def following(self, *words: str) -> Iterator[Any]:
        """A running command in its own process group, with pipes."""
        pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen([HW, *words], env=self.env, cwd=self.folder, text=True, process_group=0, **pipes) as hw:
            try:
                yield hw
            finally:
                hw.kill()

    def write(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def commit(self) -> str:
        script = "git init -qb main; git add -A; git -c user.name=t -c user.email=t@t commit -qm t; git rev-parse HEAD"
        return self.run("sh", "-ec", script).good().out.strip()


class Team:
    """`admin` has an ordinary key."""

    def __init__(self, here: Site, login: list[str]) -> None:
        self.site = here
        *self.ssh, self.destination = login
        self.key = Path(login[login.index("-i") + 1])
        self.server_env = {"HEADWORKS_AUTHORIZED_KEYS": f"{self.key}.pub"}
        program = f"env HOME={here.root} HEADWORKS_AUTHORIZED_KEYS={self.key}.pub {HW}"
        self.admin = Laptop(self, "ann", self.key, f"ssh://{self.destination}{here.home}?hw={program}")

    def member(self, name: str, role: str, app: str = "") -> Laptop:
        key = self.site.root / f"{name}.key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        self.admin.hw(
            "access", "add", name, "--role", role, "--key", f"{key}.pub", *(["--app", app] * bool(app))
        ).good()
        return Laptop(self, name, key, f"ssh://{self.destination}")


@contextmanager
def remote_team() -> Iterator[Team]:
    """The platform has not been started yet."""
    with site() as here, ssh_server() as login:
        try:
            yield Team(here, login)
        finally:
            for shared in filter(Path.is_socket, here.root.glob("*/.headworks/.remote/*")):
                subprocess.run([*login[:-1], "-S", shared, "-O", "exit", login[-1]], capture_output=True, check=False)
