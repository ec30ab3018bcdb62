"""`hw self-update --node`: updates the nodes of a cluster one at a time.

The wheels reach each node as a release of a temporary app, whose only task runs `node_script.py`. This reuses the
resumable download and the access control of releases, and works with nodes of version 0.1.0.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.platform_upgrade import node_script
from headworks.cli.platform_upgrade.environment import VersionSource
from headworks.cli.platform_upgrade.upgrade import UpdateOptions
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.waiting import retry_unavailable
from headworks.control_characters import one_line
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.model.fleet import is_canary
from headworks.names import EVERY
from headworks.operations.listener import Listener
from headworks.operations.releases import deployment
from headworks.operations.releases.preparation import Source
from headworks.operations.releases.rollout import wait_for_rollout

APP, ORIGIN, SCRIPT = "headworks-update", "self-update", "update.py"
OUTPUT_LINES = 15
POLL_S = 2.0
UNREACHABLE_S_MAX = 600.0  # a node is unreachable while it switches versions or rolls back
RECONNECT_S = 60.0
CLEANUP_S = 120.0
QUIET = Listener(lambda *_: None)


def update_nodes(cli: CliContext, text: str, options: UpdateOptions) -> None:
    """Update the nodes selected by `--node`, and report the outcome for each."""
    source = VersionSource.read(text)
    if not source.version and (source.path is None or source.path.suffix != ".whl"):
        hint = "specify a version or a wheel; `pip wheel --no-deps CLONE` builds one"
        raise Refused(f"cannot install {text or 'the latest version'} with --node", hint=hint)
    results = [
        {"name": node["name"], "status": "not started", "reason": _obstacle(node)} for node in _selected_nodes(cli)
    ]
    code = 0
    try:
        if not options.only_plan:
            with tempfile.TemporaryDirectory() as directory:
                code = _ClusterUpdate(cli, source, Path(directory), options).run(results)
    finally:
        remaining = [result["name"] for result in results if result["status"] != "updated"]
        if remaining and not options.only_plan:
            cli.message(f"not updated: {', '.join(remaining)}; repeat the command to continue", "yellow")
    response = {"schema": "hw.cluster-update/1", "source": text, "nodes": results, "not_updated": remaining}
    cli.show(response, _table, lambda shown: [node["name"] for node in shown["nodes"]])
    if code:
        raise click.exceptions.Exit(code)


def _selected_nodes(cli: CliContext) -> list[Answer]:
    """This node goes first, so that a bad source fails before it is distributed. Servers precede edge nodes."""
    nodes = cli.client().call("GET", "/v1/nodes")["nodes"]
    if any(node["here"] and node.get("edge") for node in nodes):
        raise Refused("cannot use --node on an edge node", hint="run the command on a server, or omit --node")
    if not (selected := [node for node in nodes if cli.node in (EVERY, node["name"])]):
        raise NotFound(f"cannot find node {cli.node!r}", hint="see `hw node ls`; omit --node outside a cluster")
    if any(release["source"] != ORIGIN for release in deployment.releases_of(cli.client(), APP)):
        raise Conflict(f"cannot update other nodes: the app name {APP} is in use", hint="update each node locally")
    return sorted(selected, key=lambda node: (not node["here"], node.get("edge", False), not is_canary(node["labels"])))


def _obstacle(node: Answer) -> str:
    if node["here"]:
        return ""
    if node["state"] != "up":
        return "the node is offline"
    return "the node is drained" if node["draining"] else ""


def _table(response: Answer, display: Display) -> list[str]:
    rows = [[node["name"], node["status"], node["reason"]] for node in response["nodes"]]
    return columns(["NODE", "STATUS", ""], rows, display)


def _stage_source(source: VersionSource, directory: Path) -> str:
    """Copy the wheel and the dependencies beside it. Returns the source argument, which identifies the content."""
    if source.path is None:
        return source.text
    try:
        wheels = directory / hashlib.sha256(source.path.read_bytes()).hexdigest()[:16]
        wheels.mkdir()
        for path in source.path.parent.glob("*.whl"):
            if path == source.path or not path.name.startswith("headworks-"):
                shutil.copyfile(path, wheels / path.name)
    except OSError as error:
        raise Refused(f"cannot copy {error.filename}: {error.strerror}", hint="nothing was changed") from None
    return f"{wheels.name}/{source.path.name}" + (f"[{','.join(sorted(source.extras))}]" if source.extras else "")


class _ClusterUpdate:
    """One run of the command. `directory` holds the source of the temporary app."""

    def __init__(self, cli: CliContext, source: VersionSource, directory: Path, options: UpdateOptions) -> None:
        self._cli, self._client, self._directory = cli, cli.client(), directory
        self._deadline = None if options.timeout_s is None else time.monotonic() + options.timeout_s
        self._arguments = [_stage_source(source, directory), str(options.healthy_for_s)]
        shutil.copyfile(node_script.__file__, directory / SCRIPT)

    def run(self, results: list[Answer]) -> int:
        """Update the nodes, recording each outcome in `results`. Returns the exit status."""
        code: int = Exit.OK
        for result in results:
            try:
                obstacle = self._update(result["name"], was_available=not result["reason"])
            except Error as error:
                code = int(error.detail.get("exit_code", error.exit_code))
                is_unknown = code == Exit.TIMEOUT or isinstance(error, Unavailable)
                result.update(status="unconfirmed" if is_unknown else "failed", reason=error.message)
                if is_unknown:
                    return code  # removing the app would stop an update that is still in progress
                break
            result.update(status="skipped" if obstacle else "updated", reason=obstacle)
            code = Exit.UNMET if obstacle else code
        self._remove_app()
        return code

    def _update(self, name: str, *, was_available: bool) -> str:
        """Update one node. Returns the reason if it is skipped."""
        node = self._node(name, RECONNECT_S if was_available else 0.0)
        if obstacle := _obstacle(node):
            return obstacle
        self._cli.message(f"updating {name}")
        if node["here"]:
            self._update_locally()
        elif self._deliver(name):
            self._run_task(name)
        else:
            return "the node is offline"
        return ""

    def _node(self, name: str, wait_s: float) -> Answer:
        """Wait for a node to be up: the previous update may have restarted the store or its connection."""
        deadline = time.monotonic() + wait_s
        while True:
            node: Answer | None = next((node for node in self._get("/v1/nodes")["nodes"] if node["name"] == name), None)
            if node is None:
                raise NotFound("the node was removed")
            if node["state"] == "up" or time.monotonic() >= deadline:
                return node
            self._pause()

    def _update_locally(self) -> None:
        argv = [sys.executable, SCRIPT, str(self._cli.home.absolute()), *self._arguments]
        try:
            done = subprocess.run(argv, cwd=self._directory, stdout=sys.stderr, timeout=self._left_s(), check=False)
        except subprocess.TimeoutExpired:
            raise _timed_out() from None
        if done.returncode:
            raise _failure(done.returncode)

    def _deliver(self, node: str) -> bool:
        """Deploy the task to a node. Returns False if the node went offline."""
        task = {"command": ["python", SCRIPT, "${home}", *self._arguments], "node": node}
        (self._directory / "app.yaml").write_text(f"app: {APP}\nkeep: 2\ntasks:\n  update: {json.dumps(task)}\n")
        release = deployment.make(QUIET, self._client, Source(self._directory, APP, origin=ORIGIN))
        request_id = deployment.announce(QUIET, self._client, release)["request"]
        request = wait_for_rollout(QUIET, self._client, APP, request_id, timeout_s=self._left_s())
        if request["status"] != "done":
            raise Error(request["result"])
        app: Answer = next((app for app in self._get("/v1/apps")["apps"] if app["name"] == APP), {})
        return bool(app.get("nodes", {}).get(node, {}).get("release") == release.release.name)

    def _run_task(self, node: str) -> None:
        instance, request_id = f"{APP}/update@{node}", os.urandom(6).hex()
        request = self._retry(partial(self._client.ask, "run", [instance], id=request_id))
        while request["status"] == "open":
            self._pause()
            request = self._retry(partial(self._client.request, request["id"]))
        unit = self._retry(partial(self._client.call, "GET", "/v1/units", name=instance))["units"][0]
        exit_code = (unit["exit"] or {}).get("code")
        if request["status"] != "done" or exit_code != 0:
            with suppress(Error):
                for line in self._client.call("GET", "/v1/logs", name=instance, tail=OUTPUT_LINES)["lines"]:
                    self._cli.message(f"{node}: {one_line(line['text'])}")
            raise _failure(exit_code)

    def _remove_app(self) -> None:
        try:
            if any(app["name"] == APP for app in self._get("/v1/apps")["apps"]):
                request_id = self._client.call("DELETE", f"/v1/apps/{APP}")["request"]
                wait_for_rollout(QUIET, self._client, APP, request_id, timeout_s=CLEANUP_S)
        except Error as error:
            self._cli.message(f"{error.message}; run `hw app rm {APP}` to clean up", "yellow")

    def _get(self, path: str) -> Answer:
        return retry_unavailable(self._client, partial(self._client.call, "GET", path))

    def _retry(self, call: Callable[[], Answer]) -> Answer:
        deadline = time.monotonic() + UNREACHABLE_S_MAX
        while True:
            try:
                return call()
            except Unavailable:
                if time.monotonic() > deadline:
                    raise
            self._pause()

    def _pause(self) -> None:
        time.sleep(min(POLL_S, self._left_s() or POLL_S))

    def _left_s(self) -> float | None:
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
