"""The loop of every direct exchange between nodes: when it runs, what it retries, and how it treats older versions.

Secrets, replicated services, grants, silences, episodes and alert destinations travel in direct requests, which also
work while the cluster store is down. Each owner decides what to offer and how to merge the response.

A node that is unavailable is retried while it may be running. A node that is down, or that rejects the request because
its version is older, is not: its return or update changes the member list, which starts a new round.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import wraps
from typing import NamedTuple

from headworks.errors import Denied, Error, Unavailable
from headworks.system.cluster.peers import CONCURRENCY_MAX, Question, decode_response
from headworks.system.loop.tasks import repeat
lazy from headworks.system.cluster.membership import Nodes

RETRY_S = 5.0


class Round(NamedTuple):
    """The result of one round. The next is due after `retry_s` if an error is worth a retry, or else after `poll_s`."""

    errors: Mapping[str, Error] = {}  # by node
    poll_s: float | None = None
    retry_s: float = RETRY_S


def is_rejection(error: Error) -> bool:
    """Whether repeating the same request would not help, usually because the node has an older version."""
    return not isinstance(error, Unavailable)


class ExchangeLoop:
    """Runs the rounds of one exchange, and sends its requests. Set `wake` to start a round."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self.wake = asyncio.Event()
        nodes.on_members_changed.append(self.wake.set)

    async def follow(self, run_round: Callable[[], Awaitable[Round]]) -> None:
        """Run until cancelled."""

        @wraps(run_round)  # `busy_workers` reports its name
        async def turn() -> float | None:
            result = await run_round()
            if any(self._deserves_retry(node, error) for node, error in result.errors.items()):
                return result.retry_s
            return result.poll_s

        await repeat(turn, self.wake)

    def _deserves_retry(self, node: str, error: Error) -> bool:
        members = self._nodes.members
        if members is None or is_rejection(error):
            return False
        is_liveness_unknown = bool(members.cut_off_at)
        return is_liveness_unknown or members.is_up(node)

    async def send[Response](
        self,
        requests: Mapping[str, Question],
        shape: type[Response],
        merge: Callable[[str, Response], Awaitable[None]],
        long_running_s: float | None = None,
    ) -> dict[str, Error]:
        """Send each node its request, and merge one response at a time. Returns the errors of both steps."""
        slots = asyncio.Semaphore(CONCURRENCY_MAX if long_running_s is None else len(requests))
        merge_lock = asyncio.Lock()

        async def exchange(node: str) -> None:
            try:
                async with slots:
                    response = await self.call(node, requests[node], shape, long_running_s)
            except Denied:  # nodes may not call the endpoints that a version lacks
                raise Denied(f"{node} rejected the request; it may run an older version of Headworks") from None
            async with merge_lock:
                await merge(node, response)

        return await for_each_node(requests, exchange)

    async def call[Response](
        self, node: str, request: Question, shape: type[Response], long_running_s: float | None = None
    ) -> Response:
        """Send one request, with the interactive timeouts unless it is long-running. Raises the node's error."""
        peers = self._nodes.peers
        if long_running_s is None:
            response = (await peers.ask_all({node: request}))[node]
        else:
            response = await peers.request_long_running(node, request, long_running_s)
        decoded: Response = decode_response(node, response, shape)
        return decoded


async def for_each_node(nodes: Collection[str], exchange: Callable[[str], Awaitable[None]]) -> dict[str, Error]:
    """Run `exchange` for all nodes concurrently. Returns the errors, in the order of `nodes`."""

    async def attempt(node: str) -> Error | None:
        try:
            await exchange(node)
        except Error as error:
            return error
        return None

    names = list(nodes)
    errors = await asyncio.gather(*map(attempt, names))
    return {node: error for node, error in zip(names, errors, strict=True) if error is not None}
