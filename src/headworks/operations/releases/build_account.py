"""The user and the environment of build and test commands.

Builds run as the owner of the home. If that is root and the app's units set `user:`, they run as the first such user,
so that no build runs as root unnecessarily.

Builds inherit the environment of `hw deploy`, including proxies and package indexes, but not the variables of
Headworks, Git or an activated environment. The release's own programs come first in PATH, so after `python3 -m venv
.venv`, `pip install …` uses the new virtualenv. The platform's `python` comes last.

Called by `preparation.py`.
"""

import os
import re
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from headworks.config.building.host_checks import closed_to
from headworks.config.outbound import outbound_variables
from headworks.config.run_environment import release_bin_path, search_path, user_path
from headworks.errors import Denied, Refused
from headworks.home import Layout
from headworks.host.unit_python import prepare_for_builds
from headworks.model.specs import UnitSpec
from headworks.native.accounts import account_named, account_of, effective_uid
from headworks.native.files import set_owner

_NOT_FOR_BUILDS = ("GIT_", "HEADWORKS_", "VIRTUAL_ENV", "CONDA_", "PYTHON", "PWD", "OLDPWD", "LISTEN_", "NOTIFY_SOCKET")
_NETWORK_SETTINGS = re.compile(
    r"(HTTPS?|ALL|NO)_PROXY|SSL_CERT_(FILE|DIR)|(REQUESTS|CURL)_CA_BUNDLE|NODE_EXTRA_CA_CERTS|GOPROXY|GOPRIVATE"
    r"|(PIP|UV)_((EXTRA_)?INDEX_URL|(NO_|DEFAULT_)?INDEX|FIND_LINKS|CERT|TRUSTED_HOST|CONFIG_FILE|NATIVE_TLS)"
    r"|NPM_CONFIG_(REGISTRY|CAFILE)",
    re.IGNORECASE,
)


def check_owner(home: Path) -> None:
    """Raise Denied unless this user owns the home. The platform could not use another user's files."""
    owner = home.stat().st_uid
    if owner == effective_uid():
        return
    try:
        name = account_of(owner).pw_name
    except KeyError:
        name = str(owner)
    raise Denied("cannot deploy: this platform belongs to another user", hint=f"run hw as user {name}")


@dataclass(frozen=True)
class BuildAccount:
    """`user` is empty for the user of this process."""

    user: str = ""
    shares_data: bool = False  # whether units of further users, which include those of images, may read the app's data

    @classmethod
    def of(cls, units: Iterable[UnitSpec]) -> BuildAccount:
        """The account for the builds of an app with these units."""
        units = list(units)
        users = [unit.user for unit in units if unit.user] if effective_uid() == 0 else []
        user = next(iter(users), "")
        if user:
            try:
                account_named(user)
            except KeyError:
                raise Refused(
                    f"cannot build: user `{user}` does not exist on this machine", hint="create the user"
                ) from None
        return cls(user, shares_data=len(set(users)) > 1 or any(unit.container for unit in units))

    def take(self, release: Path, data: Path | None = None) -> None:
        """Give the account ownership of the release directory and the app's data directory."""
        if data is not None and self.shares_data:
            data.chmod(data.stat().st_mode | 0o055)
        if not self.user:
            return
        if closed := closed_to(self.user, release):
            hint = f"put the platform's home in a directory that {self.user} can access, such as /var/lib/headworks"
            raise Refused(f"cannot build as user {self.user}: no permission to access {closed}", hint=hint)
        if data is not None:
            self._chown(data)
        for parent, directories, files in os.walk(release):
            for path in (parent, *(os.path.join(parent, name) for name in (*directories, *files))):
                self._chown(Path(path))

    def create(self, directory: Path, top: Path) -> None:
        """Create a directory and its missing parents up to `top`, owned by the account."""
        for path in (*reversed([parent for parent in directory.parents if parent.is_relative_to(top)]), directory):
            if not path.exists():
                path.mkdir(mode=0o755)
                self._chown(path)

    def _chown(self, path: Path) -> None:
        if self.user:
            entry = account_named(self.user)
            set_owner(path, entry.pw_uid, entry.pw_gid, follow_symlinks=False)


def build_environment(home: Path, release: Path, account: BuildAccount, extra_env: Mapping[str, str]) -> dict[str, str]:
    """The environment of the commands that build this release."""
    env = {name: text for name, text in os.environ.items() if not name.startswith(_NOT_FOR_BUILDS)}
    own = [f"{home}/{Layout.UNIT_PYTHON}/{folder}" for folder in ("first", "bin")]
    if sys.prefix != sys.base_prefix:  # otherwise it is the system Python
        own.append(os.path.dirname(sys.executable))
    env["PATH"] = search_path(release_bin_path(str(release)), user_path(env.get("PATH", ""), *own))
    env["PATH"] += f":{prepare_for_builds(home)}"
    if account.user:
        env |= {"HOME": account_named(account.user).pw_dir, "USER": account.user, "LOGNAME": account.user}
    env |= extra_env
    return env | outbound_variables(home, env)


def network_settings(environment: Mapping[str, str]) -> dict[str, str]:
    """Select the proxies, certificates and package indexes that a rebuild needs. URLs with credentials or a query are
    left out, and so are paths that this machine lacks.
    """
    return {
        name: value
        for name, value in environment.items()
        if _NETWORK_SETTINGS.fullmatch(name) and value.isprintable() and not re.search("[@?]", value)
        if not value.startswith("/") or os.path.exists(value)
    }
