"""Follows an app's rollout to its end and reports each step.

The platform stores the rollout, so it continues if this command is interrupted or the system process crashes.

Called by `cli/commands/apps.py` and `deployment.py`.
"""

import re
import time
from contextlib import suppress
from functools import partial
from math import inf

from headworks.client import Client
from headworks.client.responses import Apps, Releases, Request, Upgrade, UpgradeShape
from headworks.client.waiting import check_writable, retry_unavailable
from headworks.config.known_secrets import load_redactor
from headworks.errors import Error
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import one_line
from headworks.model.releases.releases import untested_note
from headworks.names import short, short_names, without_app
from headworks.operations.listener import Listener, print_output_of

POLL_S = 0.5
RUNS_MAX = 100  # runs that may have started since a release failed
WARNING_S_MAX = 120.0  # longer than any check of readings, so the report of such a wait is outdated
EXPLAIN_AFTER_S = 3.0  # a slower step reports what it is waiting for


class TimeLimit:
    """The timeout of a rollout. A wait that can only warn does not count, but is ended when the timeout is reached.

    For example, the timeout is 25 s, and a node waits for readings after 10 s. At 25 s, that wait ends with its
    warning. The remaining nodes then have the 15 s that it took, and their own such waits are ended at once. An edge
    node without a tunnel cannot be asked to, so it finishes its wait.
    """

    def __init__(self, now: float, timeout_s: float | None) -> None:
        self._timeout_at = inf if timeout_s is None else now + timeout_s
        self._excused_s = 0.0
        self._observed_at = now
        self._warning_since: float | None = None

    @property
    def deadline(self) -> float | None:
        """The time at which the rollout has timed out, if it has a timeout."""
        return None if self._timeout_at == inf else self._timeout_at + self._excused_s

    def observe(self, now: float, *, only_warns: bool) -> None:
        """Note what the rollout is waiting for."""
        if self._warning_since is not None and now - self._warning_since <= WARNING_S_MAX:
            self._excused_s += now - self._observed_at
        self._observed_at = now
        if not only_warns:
            self._warning_since = None
        elif self._warning_since is None:
            self._warning_since = now

    def remaining_s(self, now: float) -> float:
        """The time until the rollout has timed out."""
        return self._timeout_at + self._excused_s - now

    def ends_wait(self, now: float) -> bool:
        """Whether the current wait must end with its warning."""
        return self._warning_since is not None and now >= self._timeout_at


def rollout_request(upgrade: Upgrade) -> str:
    """The ID of the request that carries out an upgrade."""
    assert upgrade["request"] is not None, "only a plan has no request"
    return upgrade["request"]


def follow(listener: Listener, client: Client, app: str, request: str, *, timeout_s: float | None = None) -> int:
    """Wait for a rollout and return its exit status: 6 after a rollback, 5 if no node can run the release."""
    response = wait_for_rollout(listener, client, app, request, timeout_s=timeout_s)
    listener.step(short_names(response["result"]), "red" if response["status"] == "failed" else "green")
    return exit_code(listener, client, app, response)


def exit_code(listener: Listener, client: Client, app: str, request: Request) -> int:
    """The exit status of a finished rollout. After a rollback, also report the failed program's last output."""
    if request["status"] != "failed":
        return _report_problems(listener, client, app)
    args = request.get("args") or {}
    if not args.get("has_place", True):
        return Exit.NO_PLACE
    releases = client.fetch(Releases, "GET", f"/v1/apps/{app}/releases")["releases"]
    name = args.get("release")
    release = next((entry for entry in reversed(releases) if entry["name"] == name), None)
    if release is None or release["state"] != "rolled back":
        # While a local app becomes a cluster app, the node may still list only its local releases.
        return Exit.ROLLED_BACK if args.get("rolled_back") else Exit.FAILED
    with suppress(Error):
        if run := _failed_run(client, app, release["reason"]):
            print_output_of(listener, client, run, load_redactor(client.home))  # it may end up in CI logs
    return Exit.ROLLED_BACK


def _report_problems(listener: Listener, client: Client, app: str) -> int:
    """Report the release's warnings and the instances that cannot be placed, and return the exit status."""
    apps = client.fetch(Apps, "GET", "/v1/apps")["apps"]
    details = next((entry for entry in apps if entry["name"] == app), None)
    if details is None:
        return Exit.OK
    for warning in details.get("warnings", ()):
        listener.step(f"warning: {one_line(short_names(warning))}", "yellow")
    if untested := details.get("untested"):
        listener.step(untested_note(app, details["release"] or "", untested), "yellow")
    placed = details.get("instances", {})
    missing = {name: reason for name, reason in details.get("reasons", {}).items() if name not in placed}
    for name, reason in missing.items():
        listener.step(f"cannot place {name}: {reason}", "yellow")
    return Exit.NO_PLACE if missing else Exit.OK


def _failed_run(client: Client, app: str, reason: str) -> str:
    """The new release's run that `reason` refers to, or an empty string. The old release may be running again."""
    match = re.search(rf"\b{re.escape(app)}/[\w-]+(?:\.\d+)?", reason)
    failures = client.events(about=app, kind="UpgradeFailed", limit=1)["events"]
    if match is None or not failures:
        return ""
    starts = client.events(about=match[0], kind="RunStarted", limit=RUNS_MAX)["events"]
    runs = [event["text"].partition(" ")[0] for event in starts if event["seq"] < failures[-1]["seq"]]
    return runs[-1] if runs else ""


def wait_for_rollout(
    listener: Listener, client: Client, app: str, request: str, *, timeout_s: float | None = None
) -> Request:
    """Return the rollout's request once it has finished. Raises Error if it pauses or exceeds `timeout_s`."""
    limit = TimeLimit(time.monotonic(), timeout_s)
    steps = _Steps(listener, app)
    while True:
        if (remaining_s := min(POLL_S, limit.remaining_s(time.monotonic()))) <= 0:
            hint = "it continues in the background; run `hw app ls` to see its progress"
            raise Error(f"timed out waiting for the deployment of {app}", hint=hint, exit_code=int(Exit.TIMEOUT))
        response = retry_unavailable(client, partial(client.request, request, wait_s=remaining_s))
        if response["status"] != "open":
            limit.observe(time.monotonic(), only_warns=False)
            try:
                wait_for_revocation(listener, client, app, limit.deadline)
            except Error as error:
                if response["status"] != "failed":
                    raise
                listener.step(error.message, "yellow")  # the failed deployment determines the exit status
            return response
        apps = retry_unavailable(client, partial(client.fetch, Apps, "GET", "/v1/apps"))["apps"]
        upgrade = next((entry["upgrade"] for entry in apps if entry["name"] == app), None)
        limit.observe(time.monotonic(), only_warns=upgrade is not None and upgrade.get("only_warns", False))
        if limit.ends_wait(time.monotonic()):
            with suppress(Error):  # the next round tries again
                client.call("DELETE", f"/v1/apps/{app}/readings-check")
        if upgrade is not None:
            if upgrade["request"] != request:
                steps.wait(upgrade)
                continue
            steps.report(upgrade)
            if upgrade["paused"]:
                raise _paused_error(app, upgrade)
            check_writable(client.units(), "the deployment is recorded and resumes when disk space is available")


def wait_for_revocation(listener: Listener, client: Client, app: str, deadline: float | None) -> None:
    """Wait until this node's services reject the accounts that the app no longer has."""
    announced = set[str]()
    while True:
        response = retry_unavailable(client, partial(client.fetch, Apps, "GET", "/v1/apps"))
        pending = next((entry for entry in response.get("revocations", ()) if entry["app"] == app), None)
        if pending is None:
            return
        service = short(pending["service"])
        if pending["blocked"] or (deadline is not None and time.monotonic() >= deadline):
            raise Error(
                f"the rolling update of {app} has ended, but its old accounts on {service} are not revoked yet: "
                f"{short_names(pending['reason'])}",
                hint=f"see `hw status`; accounts are also updated whenever {service} starts",
                exit_code=int(Exit.UNMET if pending["blocked"] else Exit.TIMEOUT),
            )
        if service not in announced:
            announced.add(service)
            listener.step(f"revoking old accounts on {service}")
        check_writable(retry_unavailable(client, client.units), "accounts are revoked when disk space is available")
        time.sleep(POLL_S)


def _paused_error(app: str, upgrade: UpgradeShape) -> Error:
    hint = (
        f"run `hw upgrade {app} --resume` to continue, or `hw upgrade {app} --cancel` to roll back to {upgrade['from']}"
    )
    problem = f"the deployment of {app} {upgrade['to']} is paused: {short_names(upgrade['paused'])}"
    return Error(problem, hint=hint, code="paused", exit_code=int(Exit.UNMET))


class _Steps:
    """Reports changes in a rollout's progress."""

    def __init__(self, listener: Listener, app: str) -> None:
        self._listener, self._app = listener, app
        self._step: tuple[object, ...] = ()
        self._since = 0.0
        self._last_reported = ""

    def wait(self, upgrade: UpgradeShape) -> None:
        """Report once that this rollout is queued behind another."""
        if not self._last_reported:
            first = upgrade["from"] if upgrade["goes_back"] else upgrade["to"]
            self._last_reported = f"{self._app} {upgrade['queued']} is queued behind the deployment of {first}"
            self._listener.step(self._last_reported)

    def report(self, upgrade: UpgradeShape) -> None:
        """Report the start of each wave, and what a slow one is waiting for."""
        step, now = (upgrade["goes_back"], upgrade["wave"]), time.monotonic()
        nodes = upgrade.get("nodes")
        if step != self._step and (upgrade["units"] or nodes):
            is_failure = upgrade["goes_back"] and not upgrade["reason"].startswith("asked by ")
            if is_failure and not (self._step and self._step[0]):
                self._listener.step(f"rolling back {upgrade['to']}: {short_names(upgrade['reason'])}", "red")
            action, release = ("restoring", upgrade["from"]) if upgrade["goes_back"] else ("deploying", upgrade["to"])
            units = ", ".join(without_app(unit) for unit in upgrade["units"])
            self._listener.step(f"{action} {self._app} {release}: {f'node {nodes[-1]}' if nodes else units}")
            self._step, self._since = step, now
        elif upgrade["waits"] and upgrade["waits"] != self._last_reported and now - self._since >= EXPLAIN_AFTER_S:
            self._listener.step(f"  {short_names(upgrade['waits'])}")
            self._last_reported = upgrade["waits"]
