"""`hw self-update --node`: updates the nodes of a cluster one at a time.

The wheels reach each node as a release of a temporary app, whose only task runs `node_script.py`. This reuses the
resumable download and the access control of releases. The wheels are also kept
beside the journal, to resume the update and for nodes that return or join later.
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from itertools import dropwhile
from pathlib import Path
from typing import Any

import msgspec

from headworks.client import Answer, Client
from headworks.client.responses import Apps, LogLines, NodeList, NodeShape, Units, Upgrade
from headworks.client.waiting import retry_unavailable
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation import files
from headworks.foundation.control_characters import one_line
from headworks.host.procedures import UPDATE, UPDATE_APP, Record, UpdateTarget, journal_file, read_record, target_file
from headworks.model.cluster.fleet import is_canary
from headworks.names import EVERY
from headworks.operations.listener import Listener
from headworks.operations.procedures import Procedure, Progress
from headworks.operations.releases import deployment
from headworks.operations.releases.preparation import Source
from headworks.operations.releases.rollout import rollout_request, wait_for_rollout
from headworks.operations.self_update import node_script
from headworks.operations.self_update.environment import UpdateOptions, VersionSource
from headworks.operations.self_update.needed_wheels import NodePackages, needed_wheels
from headworks.operations.self_update.upgrade_notes import HEADING

APP, ORIGIN, SCRIPT = UPDATE_APP, "self-update", "update.py"
OUTPUT_LINES = 15
NOTES_LINES = 100
POLL_S = 2.0
UNREACHABLE_S_MAX = 600.0  # a node is unreachable while it switches versions or rolls back
RECONNECT_TIMEOUT_S = 60.0
CLEANUP_TIMEOUT_S = 120.0
QUIET = Listener(lambda *_: None)


class UpdateRecord(Record):
    """The journal of an update."""

    target: UpdateTarget
    every: bool  # all nodes are to get this version, even if the update is resumed for one


def update_nodes(
    client: Client, text: str, names: Collection[str], options: UpdateOptions, show: Progress
) -> tuple[list[Answer], int]:
    """Update these nodes, or `every`. Returns each node's outcome and the exit status.

    An empty `text` selects the source of the unfinished update, or else that of the last update of all nodes.
    """
    with Procedure.open(journal_file(client.home, UPDATE), UpdateRecord, "cluster update", show) as procedure:
        home, source, previous = client.home, VersionSource.read(text), procedure.record
        kept = previous.target if previous else read_record(target_file(home), UpdateTarget)
        if (text or kept is None) and not (source.version or source.wheel_directory or source.is_bundle):
            hint = "specify a version or a wheel; `pip wheel --no-deps CLONE` builds one"
            raise Refused(f"cannot install {text or 'the latest version'} with --node", hint=hint)
        nodes = _selected_nodes(client, names)
        results = [{"name": node["name"], "status": "not started", "reason": _blocking_reason(node)} for node in nodes]
        if options.only_plan:
            return results, Exit.OK
        target = UpdateTarget(_keep_source(home, source), options.healthy_for_s) if text or kept is None else kept
        command = f"hw self-update --node {next(iter(names)) if len(names) == 1 else EVERY}"
        every = EVERY in names or (previous is not None and previous.every and previous.target.source == target.source)
        record = UpdateRecord(target, every, title="the cluster update", resume=command, abort=f"{command} --abort")
        with tempfile.TemporaryDirectory() as directory:
            code = _ClusterUpdate(client, procedure, record, Path(directory), options.timeout_s).run(results)
        statuses = {result["status"] for result in results}
        if every and procedure.record is None:
            files.replace(target_file(home), msgspec.json.encode(target), durable=True)
        elif text and previous is None and not statuses & {"updated", "unconfirmed"}:
            procedure.finish()  # nothing has changed
        _prune_sources(home, procedure.record)
        return results, code


def abort_update(client: Client, show: Progress) -> None:
    """Give up the unfinished update, and stop updating nodes automatically. Each node keeps its version."""
    with Procedure.open(journal_file(client.home, UPDATE), UpdateRecord, "cluster update", show) as procedure:
        if procedure.record is not None or not target_file(client.home).exists():
            procedure.abort(lambda _: _remove_app(client, procedure.report))
        files.remove_durably(target_file(client.home))
        _prune_sources(client.home, None)


def catch_up(listener: Listener, client: Client, *names: str) -> int:
    """The job that `system/cluster/fleet/version_convergence.py` starts."""
    return update_nodes(client, "", names, UpdateOptions(), listener.step)[1]


def _selected_nodes(client: Client, names: Collection[str]) -> list[NodeShape]:
    """This node goes first, so that a bad source fails before it is distributed. Servers precede edge nodes."""
    nodes = client.fetch(NodeList, "GET", "/v1/nodes")["nodes"]
    if any(node["here"] and node.get("edge") for node in nodes):
        raise Refused("cannot use --node on an edge node", hint="run the command on a server, or omit --node")
    if not (selected := [node for node in nodes if EVERY in names or node["name"] in names]):
        hint = "see `hw node ls`; omit --node outside a cluster"
        raise NotFound(f"cannot find node {', '.join(names)!r}", hint=hint)
    if any(release["source"] != ORIGIN for release in deployment.releases_of(client, APP)):
        raise Conflict(f"cannot update other nodes: the app name {APP} is in use", hint="update each node locally")
    return sorted(selected, key=lambda node: (not node["here"], node.get("edge", False), not is_canary(node["labels"])))


def _blocking_reason(node: NodeShape) -> str:
    if node["here"]:
        return ""
    if node["state"] != "up":
        return "the node is offline"
    return "the node is drained" if node["draining"] else ""


def _sources(home: Path) -> Path:
    return journal_file(home, UPDATE).with_name("sources")


def _keep_source(home: Path, source: VersionSource) -> str:
    """Copy a bundle, or a wheel and its dependencies. Returns the source argument, which identifies the content."""
    if source.path is None:
        return source.text
    try:
        wheels = _sources(home) / hashlib.sha256(source.path.read_bytes()).hexdigest()[:16]
        wheels.mkdir(parents=True, exist_ok=True)
        for path in [source.path] if source.is_bundle else source.path.parent.glob("*.whl"):
            if path == source.path or not path.name.startswith("headworks-"):
                files.replace(wheels / path.name, path.read_bytes(), durable=True, mode=0o644)
        files.sync(wheels.parent)
    except OSError as error:
        raise Refused(f"cannot copy {error.filename}: {error.strerror}", hint="nothing was changed") from None
    return f"{wheels.name}/{source.path.name}" + (f"[{','.join(sorted(source.extras))}]" if source.extras else "")


def _prune_sources(home: Path, record: UpdateRecord | None) -> None:
    targets = filter(None, (read_record(target_file(home), UpdateTarget), record.target if record else None))
    needed = {target.source.partition("/")[0] for target in targets}
    for wheels in _sources(home).glob("*"):
        if wheels.name not in needed:
            shutil.rmtree(wheels)


def _remove_app(client: Client, report: Progress) -> None:
    try:
        apps = retry_unavailable(client, partial(client.fetch, Apps, "GET", "/v1/apps"))["apps"]
        if any(app["name"] == APP for app in apps):
            request_id = rollout_request(client.fetch(Upgrade, "DELETE", f"/v1/apps/{APP}"))
            wait_for_rollout(QUIET, client, APP, request_id, timeout_s=CLEANUP_TIMEOUT_S)
    except Error as error:
        report(f"{error.message}; run `hw app rm {APP}` to clean up")


class _ClusterUpdate:
    """One run of the command. `directory` holds the source of the temporary app.

    A resumed update visits all nodes again, because they may have changed. Those that are up to date do nothing.
    """

    def __init__(
        self,
        client: Client,
        procedure: Procedure[UpdateRecord],
        record: UpdateRecord,
        directory: Path,
        timeout_s: float | None,
    ) -> None:
        self._client, self._procedure, self._record, self._directory = client, procedure, record, directory
        self._deadline = None if timeout_s is None else time.monotonic() + timeout_s
        self._arguments = [record.target.source, str(record.target.healthy_for_s)]
        self._code: int = Exit.OK
        kept, is_kept, _ = record.target.source.partition("/")
        self._files = sorted((_sources(client.home) / kept).iterdir()) if is_kept else []
        shutil.copyfile(node_script.__file__, directory / SCRIPT)

    def run(self, results: list[Answer]) -> int:
        """Update the nodes, recording each outcome in `results`. Returns the exit status."""
        clean_up = partial(_remove_app, self._client, self._procedure.report)
        steps = {f"updating {result['name']}": partial(self._step, result) for result in results}
        try:
            self._procedure.run(self._record, {**steps, "cleaning up": clean_up})
        except Error as error:
            if any(result["status"] == "failed" for result in results):  # an unconfirmed update still needs the app
                clean_up()
            return int(error.detail.get("exit_code", error.exit_code))
        return self._code

    def _step(self, result: Answer) -> None:
        try:
            obstacle = self._update(result["name"], was_available=not result["reason"])
        except Error as error:
            is_unknown = error.detail.get("exit_code") == Exit.TIMEOUT or isinstance(error, Unavailable)
            result.update(status="unconfirmed" if is_unknown else "failed", reason=error.message)
            raise
        result.update(status="skipped" if obstacle else "updated", reason=obstacle)
        self._code = Exit.UNMET if obstacle else self._code

    def _update(self, name: str, *, was_available: bool) -> str:
        """Update one node. Returns the reason if it is skipped."""
        node = self._node(name, RECONNECT_TIMEOUT_S if was_available else 0.0)
        if obstacle := _blocking_reason(node):
            return obstacle
        self._procedure.report(f"updating {name}")
        if node["here"]:
            self._place(self._files)
            self._update_locally()
            return ""
        is_selective = node.get("edge") and len(self._files) > 1  # its link may be metered
        self._place(self._files_for(name) if is_selective else self._files)
        if not self._deliver(name, self._arguments):
            return "the node is offline"
        self._relay_notes(name, self._run_task(name))
        return ""

    def _files_for(self, node: str) -> list[Path]:
        """The wheels that a node lacks, or all if its version cannot list its packages."""
        self._place([])
        if not self._deliver(node, [node_script.LIST_PACKAGES]):
            return self._files
        logs = partial(self._client.fetch, LogLines, "GET", "/v1/logs", name=self._run_task(node), tail=1)
        extras = self._record.target.source.partition("[")[2].rstrip("]").split(",")
        for line in self._retry(logs)["lines"]:
            with suppress(msgspec.DecodeError):
                return needed_wheels(self._files, msgspec.json.decode(line["text"], type=NodePackages), extras)
        return self._files

    def _place(self, files: Collection[Path]) -> None:
        """Make these the only wheels or bundle in the temporary app."""
        for directory in filter(Path.is_dir, list(self._directory.iterdir())):
            shutil.rmtree(directory)
        for path in files:
            (self._directory / path.parent.name).mkdir(exist_ok=True)
            shutil.copy2(path, self._directory / path.parent.name)

    def _node(self, name: str, wait_s: float) -> NodeShape:
        """Wait for a node to be up: the previous update may have restarted the store or its connection."""
        deadline = time.monotonic() + wait_s
        while True:
            node = next((node for node in self._get(NodeList, "/v1/nodes")["nodes"] if node["name"] == name), None)
            if node is None:
                raise NotFound("the node was removed")
            if node["state"] == "up" or time.monotonic() >= deadline:
                return node
            self._pause()

    def _update_locally(self) -> None:
        """The output goes through a pipe, so that the child outlasts the terminal."""
        argv = [sys.executable, SCRIPT, str(self._client.home.absolute()), *self._arguments]
        with subprocess.Popen(argv, cwd=self._directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as child:
            relay = threading.Thread(target=self._relay, args=(child.stdout,), daemon=True)
            relay.start()
            try:
                child.wait(self._remaining_s())
            except subprocess.TimeoutExpired, Error:
                child.kill()
                raise _timed_out() from None
            relay.join()
        if child.returncode:
            raise _failure(child.returncode)

    def _relay(self, output: Iterable[bytes]) -> None:
        for line in output:
            self._procedure.report(line.decode(errors="replace").rstrip())

    def _deliver(self, node: str, arguments: list[str]) -> bool:
        """Deploy the task to a node. Returns False if the node went offline."""
        task = {"command": ["python", SCRIPT, "${home}", *arguments], "node": node}
        (self._directory / "app.yaml").write_text(f"app: {APP}\nkeep: 2\ntasks:\n  update: {json.dumps(task)}\n")
        release = deployment.make(QUIET, self._client, Source(self._directory, APP, origin=ORIGIN))
        request_id = rollout_request(deployment.announce(QUIET, self._client, release))
        request = wait_for_rollout(QUIET, self._client, APP, request_id, timeout_s=self._remaining_s())
        if request["status"] != "done":
            raise Error(request["result"])
        nodes = next((app.get("nodes", {}) for app in self._get(Apps, "/v1/apps")["apps"] if app["name"] == APP), {})
        return node in nodes and nodes[node].get("release") == release.release.name

    def _run_task(self, node: str) -> str:
        """Returns the name of the task's instance."""
        instance, request_id = f"{APP}/update@{node}", os.urandom(6).hex()
        request = self._retry(partial(self._client.ask, "run", [instance], id=request_id))
        while request["status"] == "open":
            self._pause()
            request = self._retry(partial(self._client.request, request["id"]))
        unit = self._retry(partial(self._client.fetch, Units, "GET", "/v1/units", name=instance))["units"][0]
        exit_code = unit["exit"].get("code") if unit["exit"] else None
        if request["status"] != "done" or exit_code != 0:
            with suppress(Error):
                for line in self._client.fetch(LogLines, "GET", "/v1/logs", name=instance, tail=OUTPUT_LINES)["lines"]:
                    self._procedure.report(f"{node}: {one_line(line['text'])}")
            raise _failure(exit_code)
        return instance

    def _relay_notes(self, node: str, instance: str) -> None:
        """Report the output of a node's update if it has upgrade notes."""
        with suppress(Error):
            lines = self._client.fetch(LogLines, "GET", "/v1/logs", name=instance, tail=NOTES_LINES)["lines"]
            for line in dropwhile(lambda line: HEADING not in line["text"], lines):
                self._procedure.report(f"{node}: {one_line(line['text'])}")

    def _get[Shape: Mapping[str, Any]](self, shape: type[Shape], path: str) -> Shape:
        return retry_unavailable(self._client, partial(self._client.fetch, shape, "GET", path))

    def _retry[Shape: Mapping[str, Any]](self, call: Callable[[], Shape]) -> Shape:
        deadline = time.monotonic() + UNREACHABLE_S_MAX
        while True:
            try:
                return call()
            except Unavailable:
                if time.monotonic() > deadline:
                    raise
            self._pause()

    def _pause(self) -> None:
        time.sleep(min(POLL_S, self._remaining_s() or POLL_S))

    def _remaining_s(self) -> float | None:
        if self._deadline is None:
            return None
        if (left_s := self._deadline - time.monotonic()) <= 0:
            raise _timed_out()
        return left_s


def _timed_out() -> Error:
    return Error("timed out; the update may still be in progress", exit_code=int(Exit.TIMEOUT))


def _failure(exit_code: int | None) -> Error:
    if exit_code == Exit.ROLLED_BACK:
        return Error("the new version failed and was rolled back", exit_code=exit_code)
    return Error("the update failed; see its output")
