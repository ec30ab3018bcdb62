"""Serves reports and exports, which the chart process computes in time slices (`historian/charts/report_jobs.py`).

Spreadsheets use the URLs under `api/v1/`, which accept and ask for Basic authentication. The console's pages use the
same ones without that prefix, where an expired session does not make the browser ask for a password.
"""

import asyncio
import itertools
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from headworks.console.authentication import Visitors
from headworks.console.charts import ChartProcess
from headworks.console.error_responses import LOG_IN, fault
from headworks.console.secret_filter import SecretFilter
from headworks.errors import Denied, Error, Refused, Unavailable, from_dict
from headworks.roles import includes

RUNNING_MAX, REQUESTS_MAX = 3, 24  # the others wait for their turn
WAIT_S = 0.25
API = "/api/v1"
CHALLENGE = 'Basic realm="Headworks reports", charset="UTF-8"'
MEDIA_TYPES = {
    "csv": "text/csv; charset=utf-8",
    "json": "application/json",
    "xlsx": "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
}
EXPORT_PATHS = ("/export.csv", "/export.xlsx")
_SHARED_PATHS = ("/reports", *(f"/reports/{{name}}.{extension}" for extension in MEDIA_TYPES), *EXPORT_PATHS)
PATHS = (*(API + path for path in _SHARED_PATHS), *_SHARED_PATHS, "/reports/{name}.view")
Job = dict[str, Any]


class Step(msgspec.Struct, frozen=True):
    """The progress of a job, or its result."""

    pending: str = ""
    content: bytes | None = None


class Reports:
    """The handlers, and the queue of their jobs."""

    def __init__(self, visitors: Visitors, process: ChartProcess, secrets: SecretFilter) -> None:
        self._visitors, self._process, self._secrets = visitors, process, secrets
        self._ids = itertools.count(1)
        self._queue = list[int]()
        self._turn = asyncio.Lock()  # a chart then waits for one slice, however many reports are running
        self._tasks = set[asyncio.Task[Step]]()

    async def respond(self, http: Request) -> Response:
        """Serve any of `PATHS`."""
        try:
            return await self._response(http)
        except Error as error:
            if error.code != LOG_IN or not _is_api(http):
                return fault(error)
            hint = "send a viewer's token as a bearer token, or as the password with any user name"
            hint += "; after a restore, tokens are suspended until `hw access resume`"
            failure = "cannot export the signals" if _is_export(http) else "cannot read the reports"
            response = fault(Denied(f"{failure}: the token is missing or invalid", hint=hint, code=LOG_IN))
            response.headers["www-authenticate"] = CHALLENGE
            return response

    async def _response(self, http: Request) -> Response:
        visitor = await self._visitors.authenticate(http, accepts_basic=_is_api(http))
        job: Job = {"id": next(self._ids), "is_admin": includes(visitor.role, "admin")}
        options = {option: value for option, value in http.query_params.items() if value}
        if _is_export(http):
            name, job = "signals", job | {"is_export": True, "request": options}
        elif name := http.path_params.get("name", ""):
            job |= {"request": options | {"name": name}}
        else:
            listing = await self._ask(job | {"action": "list"})
            return Response(listing.content, media_type=MEDIA_TYPES["json"])
        extension = http.scope["path"].rpartition(".")[2]
        steps = self._steps(http, job | {"action": extension})
        if extension not in MEDIA_TYPES:
            return StreamingResponse(
                _lines(steps), media_type="application/x-ndjson", headers={"x-accel-buffering": "no"}
            )
        async with aclosing(steps):
            async for step in steps:
                if step.content is not None:  # so `name` is that of a report, and safe in a header
                    headers = {"content-disposition": f'attachment; filename="{name}.{extension}"'}
                    return Response(step.content, media_type=MEDIA_TYPES[extension], headers=headers)
                if await http.is_disconnected():
                    break
        raise Refused("cannot send the report: the client has disconnected")

    async def _steps(self, http: Request, job: Job) -> AsyncGenerator[Step]:
        """Closing the generator cancels the job, and so does a revocation of the token."""
        if len(self._queue) >= REQUESTS_MAX:
            message = f"cannot compute the file: {REQUESTS_MAX} other reports or exports are requested"
            raise Unavailable(message, hint="try again later")
        self._queue.append(job["id"])
        step, is_started = Step("waiting for other reports"), False
        try:
            while step.content is None:
                if self._queue.index(job["id"]) < RUNNING_MAX:
                    is_started = True
                    step = await self._ask(job)
                else:
                    await asyncio.sleep(WAIT_S)
                await self._visitors.authenticate(http, accepts_basic=_is_api(http))
                yield step
        finally:
            self._queue.remove(job["id"])
            if is_started and step.content is None:
                self._ask({"id": job["id"], "action": "cancel"}).cancel()  # nobody waits for the response

    def _ask(self, job: Job) -> asyncio.Future[Step]:
        """The exchange survives a cancellation, which would otherwise end the process with everyone's jobs."""
        task = asyncio.create_task(self._exchange(job))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda task: task.cancelled() or task.exception())
        return asyncio.shield(task)

    async def _exchange(self, job: Job) -> Step:
        async with self._turn:
            status, body = await self._process.ask(msgspec.json.encode(job).decode(), kind="report")
        await self._secrets.refresh()
        if status != 200:
            raise from_dict(msgspec.json.decode(self._secrets.body(body)))
        return msgspec.json.decode(body, type=Step)


def _is_export(http: Request) -> bool:
    return http.scope["path"].removeprefix(API) in EXPORT_PATHS


def _is_api(http: Request) -> bool:
    return bool(http.scope["path"].startswith(API))


async def _lines(steps: AsyncGenerator[Step]) -> AsyncIterator[bytes]:
    """Lines of JSON: the progress, and finally the report or an `error`."""
    try:
        async with aclosing(steps):
            async for step in steps:
                yield (step.content or msgspec.json.encode({"pending": step.pending})) + b"\n"
    except Error as error:
        yield msgspec.json.encode({"error": error.to_dict()}) + b"\n"
