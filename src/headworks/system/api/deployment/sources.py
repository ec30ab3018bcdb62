"""Endpoints for sending release sources to other nodes, and for reporting the result of their preparation.

They are called by `operations/releases/fetching.py`, which fetches a source and prepares the release locally.
"""

import asyncio
from pathlib import Path

import msgspec
from starlette.responses import FileResponse

from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.errors import Denied, NotFound, Refused, Unavailable
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.shared_sources import ARCHIVE, NOTE, read_note
from headworks.model.events import ReleasePrepared
from headworks.model.limits import NAME, RELEASE
from headworks.model.releases.releases import Release
from headworks.model.stage.specs import ReleaseLists, StoredLists
from headworks.model.state import State
from headworks.nodes.identity import edge_denied
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.config import BODY_BYTES_MAX
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, calling_edge
from headworks.system.api.supervision.requests import committed

GRANT_S = 2.0  # an edge node may have learned of a release from a faster server


class RefusedRelease(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/apps/{app}/sources/refused: why this node cannot prepare a release. `again`: retry later."""

    number: int
    reason: str
    again: bool = False


class Prepared(msgspec.Struct, frozen=True):
    """Acknowledges a report on the preparation of a release."""

    app: str
    release: int
    schema: str = "hw.prepared/1"


@endpoint("GET", "/v1/apps/{app}/sources/{file}", role="admin", nodes=True, edges=True)
async def source(context: ApiContext, http: Http) -> FileResponse:
    """Download a release's source (`1.4.tar.gz`) or deployment metadata (`1.4.json`) to another node.

    With `format`, the node states its home format. It gets no stages or converters that were deployed in a later one.
    """
    app, file = http.path_params["app"], http.path_params["file"]
    if (edge := calling_edge(http)) is not None:
        await _check_grant(context, edge, app, file.removesuffix(ARCHIVE if file.endswith(ARCHIVE) else NOTE))
    path = AppFolder(Path(context.home), app).sources / file
    is_name = RELEASE.fullmatch(file.removesuffix(ARCHIVE).removesuffix(NOTE)) and file.endswith((ARCHIVE, NOTE))
    if not NAME.fullmatch(app) or not is_name or not await asyncio.to_thread(path.is_file):
        raise NotFound(f"cannot send {app} {file}: not found on this node", code="no_such_source")
    if file.endswith(NOTE):
        await _check_format(context, app, file.removesuffix(NOTE), http.query_params.get("format", ""))
    return FileResponse(path)


async def _check_format(context: ApiContext, app: str, name: str, format: str) -> None:
    """A node of an earlier format would compute other results. It must still get the app that updates it."""
    note = await asyncio.to_thread(read_note, AppFolder(Path(context.home), app), name)
    if note.format <= (int(format) if format.isdecimal() else 0):
        return
    for release in releases_of(context.controller.state, app):
        has_stages = any(unit.stage for unit in (release.spec.units | release.elsewhere).values())
        has_converters = any(topic.schema and topic.schema.convert for topic in release.spec.topics.values())
        if release.name == name and (has_stages or has_converters):
            message = f"cannot send {app} {name} to a node that runs an older version of Headworks"
            raise Denied(message, hint="update it with `hw self-update --node NAME`", code="older_version")


@endpoint("GET", "/v1/apps/{app}/sources/{release}/lists", role="admin", nodes=True, edges=True)
async def lists(context: ApiContext, http: Http) -> ReleaseLists:
    """Return the device and tag lists that a release was registered with."""
    app, name = http.path_params["app"], http.path_params["release"]
    if (edge := calling_edge(http)) is not None:
        await _check_grant(context, edge, app, name)
    stages = {
        unit.name: StoredLists(stage.devices, stage.tags, stage.dated_rows, stage.node_lists)
        for release in releases_of(context.controller.state, app)
        if release.name == name
        for unit in (release.spec.units | release.elsewhere).values()
        if (stage := unit.stage) is not None
    }
    return ReleaseLists(stages)


async def _check_grant(context: ApiContext, edge: str, app: str, release: str) -> None:
    if (apps := context.nodes.apps) is None or not apps.edges.is_known:
        raise Unavailable(f"cannot send {app} {release}: the cluster store is unavailable")
    await apps.registry.until(lambda: (app, release) in apps.edges.of(edge).releases, GRANT_S)
    if (app, release) not in apps.edges.of(edge).releases:
        raise edge_denied(edge, f"download {app} {release}, which has no units for the node")


@endpoint("POST", "/v1/apps/{app}/sources/prepared", role="admin", body=Release)
async def prepared(context: ApiContext, http: Http) -> Prepared:
    """Report that a cluster app's release is prepared on this node."""
    release = await body_of(http, Release, BODY_BYTES_MAX)
    if release.app != http.path_params["app"] or not release.number:
        raise Refused(f"cannot accept this release of {release.app}", code="bad_release")

    def is_known(state: State) -> bool:
        return release_of(state, release.app, release.number) is not None

    await committed(context, ReleasePrepared(release), is_known)
    return Prepared(release.app, release.number)


@endpoint("POST", "/v1/apps/{app}/sources/refused", role="admin", body=RefusedRelease)
async def refused(context: ApiContext, http: Http) -> Prepared:
    """Report that a cluster app's release cannot run on this node."""
    app, body = http.path_params["app"], await body_of(http, RefusedRelease)
    if context.nodes.apps is not None:
        reason = (await asyncio.to_thread(context.secrets.redactor)).known(body.reason)  # all nodes display it
        context.nodes.apps.fetch.failed(app, body.number, reason, again=body.again)
    return Prepared(app, body.number)
