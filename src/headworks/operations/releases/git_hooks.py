"""Git hooks that deploy an app on a push to its repository.

`pre-receive` builds and tests the commit, and rejects the push with the build output if that fails. `post-receive`
deploys it. Only then has Git decided which of several concurrent pushes moved the branch, so the deployed commit always
matches the branch.

During `pre-receive`, the pushed objects are quarantined and visible only with the hook's `GIT_*` variables, which
builds do not receive. Files are checked out through an index because `git archive` omits those marked `export-ignore`,
often the tests.

`cli/commands/git_remote.py` creates the repository and its hooks. Read next: `preparation.py`.
"""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import msgspec

from headworks.client import CHANGE_S, Client
from headworks.client.change_origin import note_commit
from headworks.client.find_home import command
from headworks.client.responses import Apps
from headworks.errors import Error, Refused
from headworks.exit_codes import Exit
from headworks.foundation import files
from headworks.host.releases.folders import AppFolder, ReleaseFolder
from headworks.model.changes import SettingChange, unconfirmed
from headworks.model.limits import RELEASE
from headworks.model.releases.releases import Release, untested_note
from headworks.names import short_names
from headworks.native.locks import lock_file
from headworks.operations.consent import Consent
from headworks.operations.listener import Listener
from headworks.operations.releases.deployment import announce, make, roll_out
from headworks.operations.releases.preparation import CompleteRelease, Source

GITLINK = "160000 "  # the mode of a submodule in a tree
PREPARED = "headworks"  # in the repository: one file for each commit that `pre-receive` has prepared
CONFIRMATION = "yes"  # the push option that confirms a deletion of stored data
RULE = "=" * 72
TAGS, HEADS = "refs/tags/", "refs/heads/"


class Update(msgspec.Struct, frozen=True):
    """One line of a hook's input. The new commit is all zeros when the reference is deleted."""

    old: str
    new: str
    ref: str

    @property
    def deletes(self) -> bool:
        return not self.new.strip("0")


class PreparedCommit(msgspec.Struct, frozen=True):
    """State passed from `pre-receive` to `post-receive`. `identity` identifies the release directory."""

    release: Release
    shared: tuple[str, ...]
    identity: tuple[int, int] | None


def pre_receive(listener: Listener, client: Client, app: str, updates: list[Update]) -> None:
    """Prepare the commit pushed to the deployment branch. An error rejects the push."""
    files.sync_file_system(Path.cwd())  # the objects, before a reference points to them
    branch = _branch()
    for update in updates:
        if update.ref.startswith(HEADS) and update.ref != branch:
            pushed, main = update.ref.removeprefix(HEADS), branch.removeprefix(HEADS)
            listener.step(
                f"branch {pushed} is stored but not deployed; to deploy it, run `git push REMOTE {pushed}:{main}`"
            )
    released = next((item for item in updates if item.ref == branch), None)
    if released is None:
        return
    if released.deletes:
        raise Refused(
            f"cannot delete {branch.removeprefix(HEADS)}: it is the deployment branch",
            hint="to stop the app, run `hw app stop`",
        )
    prepared = _prepare(listener, client, app, released.new, updates)
    if not _is_confirmed() and (deletions := _deletions(client, prepared.release)):
        if prepared.folder is not None:
            prepared.folder.discard()
        _git("config", "receive.advertisePushOptions", "true")  # the repository may be from an earlier version
        raise unconfirmed(deletions, f"confirm with `git push -o {CONFIRMATION}`")
    identity = prepared.folder.identity if prepared.folder is not None else None
    Path(PREPARED).mkdir(exist_ok=True)
    # This file protects the unlocked directory from pruning until `post-receive` has locked it again.
    Path(PREPARED, released.new).write_bytes(
        msgspec.json.encode(PreparedCommit(prepared.release, prepared.shared, identity))
    )
    if prepared.folder is not None:
        prepared.folder.complete()


def _is_confirmed() -> bool:
    count = int(os.environ.get("GIT_PUSH_OPTION_COUNT", "0"))
    return any(os.environ.get(f"GIT_PUSH_OPTION_{number}") == CONFIRMATION for number in range(count))


def _deletions(client: Client, release: Release) -> list[SettingChange]:
    """The settings that delete stored data. Without a plan, the deployment itself refuses them."""
    with suppress(Error):
        spec = msgspec.to_builtins(release.spec)
        plan = client.call("POST", f"/v1/apps/{release.app}/plan", spec, timeout_s=CHANGE_S)
        return msgspec.convert(plan.get("deletions", []), list[SettingChange])
    return []


def post_receive(listener: Listener, client: Client, app: str, updates: list[Update]) -> int:
    """Deploy the head of the deployment branch and return the rollout's exit status."""
    files.sync_file_system(Path.cwd())  # the references, before the push returns
    branch = _branch()
    update = next((item for item in updates if item.ref == branch), None)
    if update is None or update.deletes:
        return Exit.OK
    with _push_lock(), ExitStack() as cleanup:
        cleanup.callback(files.remove, Path(PREPARED, update.new))
        if _git("rev-parse", branch) != update.new:
            listener.step("a newer push has updated the branch and is deployed instead")
            return Exit.OK
        prepared = _prepared_release(client, app, update.new) or _prepare(listener, client, app, update.new, updates)
        note_commit(update.new)
        announced = announce(listener, client, prepared, consent=Consent(is_given=_is_confirmed()))
    return roll_out(listener, client, prepared, announced)


def _prepare(listener: Listener, client: Client, app: str, commit: str, updates: list[Update]) -> CompleteRelease:
    """Check out a commit and prepare a release from it."""
    short_id = _git("rev-parse", "--short=10", commit)
    entries = _git("ls-tree", "-r", "-z", commit).split("\0")
    gitlinks = tuple(entry.partition("\t")[2] for entry in entries if entry.startswith(GITLINK))
    with _checkout(client.home, commit) as checkout:
        source = Source(
            checkout, f"commit {short_id}", _label(app, commit, updates) or short_id, f"commit {short_id}", app
        )
        return make(listener, client, replace(source, gitlinks=gitlinks))


def _prepared_release(client: Client, app: str, commit: str) -> CompleteRelease | None:
    """The release that `pre-receive` prepared, or None if another deployment has since taken its directory."""
    file = Path(PREPARED, commit)
    try:
        record = msgspec.json.decode(file.read_bytes(), type=PreparedCommit)
    except OSError, msgspec.DecodeError:
        return None
    path = AppFolder(client.home.absolute(), app).versions / record.release.name
    if record.identity is None:
        return CompleteRelease(record.release, record.shared) if path.is_dir() else None
    folder = ReleaseFolder.found(path, record.identity)
    return None if folder is None else CompleteRelease(record.release, record.shared, folder)


def _label(app: str, commit: str, updates: list[Update]) -> str:
    """A tag of the commit that is a valid release name. Tags of this push, which have no reference yet, come first."""
    pushed = [update for update in updates if update.ref.startswith(TAGS) and not update.deletes]
    tags = [
        update.ref.removeprefix(TAGS) for update in pushed if _git("rev-parse", f"{update.new}^{{commit}}") == commit
    ]
    labels = [tag.replace("/", "-") for tag in (*_git("tag", "--points-at", commit).split(), *tags)]
    return next((label for label in reversed(labels) if RELEASE.fullmatch(label.removeprefix(f"{app}-"))), "")


def _branch() -> str:
    """The deployment branch."""
    return _git("symbolic-ref", "HEAD")


@contextmanager
def _checkout(home: Path, commit: str) -> Iterator[Path]:
    """Check out a commit into a temporary directory."""
    folder = ReleaseFolder.create(home.absolute())
    try:
        with tempfile.TemporaryDirectory() as scratch:
            index = f"{scratch}/index"
            _git("read-tree", commit, GIT_INDEX_FILE=index)
            _git("--work-tree", str(folder.path), "checkout-index", "--all", "--force", GIT_INDEX_FILE=index)
        yield folder.path
    finally:
        folder.discard()


@contextmanager
def _push_lock() -> Iterator[None]:
    """Keep other pushes from deploying between the branch check and the release's registration."""
    with open("headworks.lock", "w") as file:
        lock_file(file)
        yield


def _git(*args: str, **env: str) -> str:
    result = subprocess.run(
        ["git", *args], capture_output=True, errors="surrogateescape", env={**os.environ, **env}, check=False
    )
    if result.returncode:
        problem = result.stderr.strip().rpartition("\n")[2] or f"exit status {result.returncode}"
        raise Error(f"cannot read the pushed commit: git {args[0]}: {problem}")
    return result.stdout.strip()


def report_failure(listener: Listener, client: Client, app: str, code: int) -> None:
    """Print a prominent warning, because Git reports the push as successful once the commit is stored."""
    lines = [f"NOT RELEASED: the commit that you pushed to {app} is not running."]
    with suppress(Error):
        apps = {entry["name"]: entry for entry in client.fetch(Apps, "GET", "/v1/apps")["apps"]}
        entry = apps.get(app)  # an app is not listed after its first deployment has failed
        release, reason = (entry["release"], entry["rolled_back"]) if entry else (None, "")
        running = f"{app} {release} is running" if release else f"no release of {app} is running"
        if entry and release and entry["untested"]:
            running = untested_note(app, release, entry["untested"])
        lines.append(f"{running}. {short_names(reason)}".rstrip())
    lines.append("Git reports success because it stored the commit. To detect this in a script, run")
    lines.append(f"`{command(client.home)} upgrade {app} --wait`, which exits with status {code}.")
    for line in (RULE, *lines, RULE):
        listener.step(line, "red")
