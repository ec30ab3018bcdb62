"""The bare git repository of an app: creation, and repair after a power cut.

By default git does not sync loose objects or references. A power cut leaves them empty, and git then rejects every
push. An empty hook is worse, because the push succeeds and deploys nothing.

Used by `cli/commands/git_remote.py`, `system/processes/release_repair.py`, `hw doctor`.
"""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.host.releases.folders import AppFolder
from headworks.model.escaping import escape
from headworks.model.health.conditions import Condition

BRANCH = "main"
HOOKS = ("pre-receive", "post-receive")
_NEVER_EMPTY = (
    *(f"hooks/{hook}" for hook in HOOKS), "HEAD", "config", "refs/**/*", "objects/??/[0-9a-f]*", "objects/pack/*.pack",
    "objects/pack/*.idx",
)  # fmt: skip


def install(app: AppFolder, hooks: Mapping[str, str]) -> list[str]:
    """Create or repair the repository and write its hook scripts. Returns the references that could not be saved."""
    repository = app.repository
    empty = list(_empty_files(repository))
    for path in empty:
        path.unlink()
    _git(repository, "init", "--quiet", "--bare")
    _git(repository, "symbolic-ref", "HEAD", f"refs/heads/{BRANCH}")
    _git(repository, "config", "core.fsync", "all")  # git ignores this before 2.36, so the hooks sync as well
    _git(repository, "config", "receive.advertisePushOptions", "true")
    (repository / "hooks").mkdir(exist_ok=True)
    for name, script in hooks.items():
        files.replace(repository / "hooks" / name, os.fsencode(script), durable=True, mode=0o755)
    lost = [str(path.relative_to(repository)) for path in empty if path.is_relative_to(repository / "refs")]
    if empty:
        lost += _drop_incomplete_references(repository)
    files.sync_file_system(repository)
    app.notify()
    return lost


def repository_fault(app: AppFolder) -> Condition | None:
    """Check the repository of an app, if it has one."""
    path = next(_empty_files(app.repository), None)
    if path is None:
        return None
    name, command = escape(str(path.relative_to(app.repository))), f"hw git-remote {app.name}"
    text = f"pushes to {app.name} cannot be deployed because {name} in its git repository is empty"
    fix = f"run `{command}` to repair the repository, then push again"
    return Condition(f"repository:{app.name}", text, fix, command, affects=(app.name,), final=True)


def _empty_files(repository: Path) -> Iterator[Path]:
    for pattern in _NEVER_EMPTY:
        with suppress(OSError):  # `git gc` removes files concurrently
            for path in repository.glob(pattern):
                if path.suffix != ".lock" and path.is_file() and path.stat().st_size == 0:
                    yield path


def _drop_incomplete_references(repository: Path) -> Iterator[str]:
    """Clients never send objects that are reachable from a reference, so references with missing objects must go."""
    for reference in _git(repository, "for-each-ref", "--format=%(refname)").splitlines():
        try:
            _git(repository, "rev-list", "--objects", "--quiet", reference, "--")
        except Error:
            _git(repository, "update-ref", "-d", reference)
            yield reference


def _git(repository: Path, *arguments: str) -> str:
    env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    env["GIT_REF_PARANOIA"] = "1"  # list broken references, too
    result = subprocess.run(["git", "--git-dir", repository, *arguments], capture_output=True, env=env, check=False)
    if result.returncode:
        raise Error(f"cannot set up the repository {repository}: {result.stderr.decode(errors='replace').strip()}")
    return os.fsdecode(result.stdout)
