"""Routes queries to other nodes, or fans them out and merges the responses.

    GET /v1/units                    this node
    GET /v1/units?node=every         all nodes, merged; `unreachable` lists those that did not respond
    GET /v1/units?node=edge-1        that node
    GET /v1/why/api@edge-1           a named resource on that node
    GET /v1/events?about=api@edge-1

This node queries the others concurrently over TLS. Each responds only for itself, and only on endpoints declared with
`anywhere` (`endpoints.py`). Outside a cluster, no requests are sent and responses have no node fields.

Read next: `headworks/names.py` (name resolution), `node_responses.py` (responses to other nodes), `node_requests.py`
(changes on other nodes).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

import msgspec
from msgspec.structs import replace
from starlette.responses import Response

from headworks.errors import Error, NotFound
from headworks.model.assignments import ClusterApp
from headworks.model.merged_response import MergedResponse, NodeResponse, Unreachable
from headworks.names import EVERY, Names, number_of, spellings, split_node, unit_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http
from headworks.system.api.forwarding import node_requests, other_nodes
from headworks.system.api.forwarding.other_nodes import NodeResponses, Query
from headworks.system.api.request_body import WAIT_S_MAX, number
from headworks.system.nodes.membership import ONE_NODE
from headworks.system.nodes.peers import Question, decoded

ABOUT = "about"  # query parameter for the subject of an event, which need not be a unit
NAMED_BY = ("name", ABOUT)  # query parameters that hold unit names
ALONE_S = 30.0  # timeout for a request to a single node, which may have much to read


async def answer(context: ApiContext, declared: Endpoint, http: Http) -> Any:
    """Handle a local user's request, involving other nodes if necessary."""
    if not declared.anywhere:
        return await declared.handler(context, http)
    if context.nodes.identity is None:
        if others := [name for name in http.query_params.getlist("node") if name != EVERY]:
            text = f"cannot find node {others[0][:80]!r}: this platform is not part of a cluster"
            raise NotFound(text, hint=ONE_NODE, code="one_node")
        return await declared.handler(context, http)
    if declared.method != "GET":
        return await node_requests.answer(context, declared, http)
    call = _Call(context, declared, http, context.nodes.identity.name)
    return await (call.of_name() if http.path_params else call.of_all())


class _Call:
    """One request, split across the nodes that it concerns. `here` is the name of this node."""

    def __init__(self, context: ApiContext, declared: Endpoint, http: Http, here: str) -> None:
        self._context, self._declared, self._http, self._here = context, declared, http, here
        self._peers = context.nodes.peers
        self._nodes = http.query_params.getlist("node")
        self._query = [(name, value) for name, value in http.query_params.multi_items() if name != "node"]
        self._missing = dict[str, Error]()  # nodes that did not respond, with the error

    async def _own(self, query: Query, **path_params: str) -> Any:
        """Run the handler on this node."""
        overrides = {"path_params": path_params, "query_string": urlencode(query).encode()}
        response = await self._declared.handler(
            self._context, Http({**self._http.scope, **overrides}, self._http.receive)
        )
        return replace(response, node=self._here) if self._nodes and isinstance(response, NodeResponse) else response

    async def _alone(self, node: str, path: str, query: Query, shape: Any) -> tuple[bytes, Any]:
        """Query a single node, with a longer timeout than a fan-out. Returns the raw and the decoded body."""
        wait_s = number(self._http, "wait", 0, WAIT_S_MAX)
        question = Question("GET", other_nodes.target(path, query))
        response = await self._peers.ask_patiently(node, question, ALONE_S + wait_s)
        return response.body, decoded(node, response, shape)

    # --- named resources, which are on one node

    async def of_name(self) -> Any:
        """Respond for the resource in the path. If all nodes are selected, look for it on the others too."""
        (field, typed), *_ = self._http.path_params.items()
        name, node = split_node(typed)
        if node_requests.AND in node:
            return await self._of_request(name, node.split(node_requests.AND))
        node = node or next(iter(self._nodes), "")
        if node == EVERY and issubclass(self._declared.answer, MergedResponse):
            known, self._missing = await other_nodes.known(self._context, self._peers.managed)
            name_by_node = {node or self._here: name for name, node in self._resolve(known, name, is_unit=True)}
            path = other_nodes.path_of(self._declared.path, name := next(iter(name_by_node.values())))
            return await self._joined(path, dict.fromkeys(name_by_node, self._query), **{field: name})
        if node in ("", EVERY, self._here):
            try:
                return await self._own(self._query, **{field: name})
            except NotFound as error:
                if node != EVERY or error.code != "no_such_unit":
                    raise
                known, _ = await other_nodes.known(self._context, self._peers.managed)
                name, node = split_node(known.resolve(name)[0])
        body, _ = await self._alone(node, other_nodes.path_of(self._declared.path, name), self._query, msgspec.Raw)
        return Response(body, media_type="application/json")

    async def _of_request(self, id: str, nodes: Sequence[str]) -> Any:
        """Return the merged status of a request that was sent to several nodes."""
        path = other_nodes.path_of(self._declared.path, id)

        async def answer_of(node: str) -> Any:
            if node != self._here:
                return (await self._alone(node, path, self._query, dict[str, Any]))[1]
            return msgspec.to_builtins(await self._own(self._query, id=id))

        answers = await asyncio.gather(*(answer_of(other_nodes.checked(self._context, node)) for node in nodes))
        return node_requests.merge_responses(dict(zip(nodes, answers, strict=True)))

    # --- lists, merged from all nodes

    async def of_all(self) -> Any:
        """Query the selected nodes and merge their responses."""
        typed = [value for name, value in self._query if name in NAMED_BY]
        if not self._nodes and not any("@" in word for word in typed):
            return await self._declared.handler(self._context, self._http)
        shape = self._declared.answer
        assert issubclass(shape, MergedResponse)
        changed = shape.part_of(self._http.query_params)
        kept = [(name, value) for name, value in self._query if name not in (*NAMED_BY, *changed)]
        field = next((name for name, _ in self._query if name in NAMED_BY), "")
        queries: dict[str, Query] = {
            node: [*kept, *changed.items(), *((field, word) for word in words)]
            for node, words in (await self._words(typed, field)).items()
        }
        return await self._joined(self._declared.path, queries)

    async def _joined(self, path: str, queries: dict[str, Query], **path_params: str) -> Any:
        """Send each node its query and merge the responses."""
        shape, own = self._declared.answer, queries.pop(self._here, None)
        own_answer, others = await asyncio.gather(
            self._own_part(own, path_params),
            self._others(path, queries, is_alone=own is None and len(queries) == 1),
        )
        responses = {**own_answer.found, **others.found}
        self._missing |= own_answer.missing | others.missing
        if not responses:
            raise next(iter(self._missing.values()))
        unreachable = [
            Unreachable(node, error.message, self._peers.is_edge(node))
            for node, error in sorted(self._missing.items())
            if not isinstance(error, NotFound)  # the node is reachable, but lacks the resource
        ]
        joined = shape.joined(responses, self._here, self._http.query_params)
        return replace(joined, node=self._here, unreachable=unreachable)

    async def _own_part(self, query: Query | None, path_params: dict[str, str]) -> NodeResponses:
        """Return this node's response, if it has a query. NotFound is not fatal: other nodes may have the resource."""
        if query is None:
            return NodeResponses({}, {})
        try:
            return NodeResponses({self._here: await self._own(query, **path_params)}, {})
        except NotFound as error:
            return NodeResponses({}, {self._here: error})

    async def _others(self, path: str, queries: dict[str, Query], *, is_alone: bool) -> NodeResponses:
        """Return the responses of the other nodes."""
        shape = self._declared.answer
        if not is_alone:
            return await other_nodes.ask(self._context, path, queries, shape)
        ((node, query),) = queries.items()
        return NodeResponses({node: (await self._alone(node, path, query, shape))[1]}, {})

    async def _words(self, typed: Sequence[str], field: str) -> dict[str, list[str]]:
        """Map each selected node to the names to query it for."""
        chosen = self._chosen()
        if not typed:
            return {node: [] for node in chosen}
        by_node, elsewhere = dict[str, list[str]](), list[str]()
        for word in typed:
            name, node = split_node(word)
            if node not in ("", EVERY) or len(chosen) == 1:
                by_node.setdefault(other_nodes.checked(self._context, node or chosen[0]), []).append(name)
            else:
                elsewhere.append(name)
        if elsewhere:
            known, self._missing = await other_nodes.known(
                self._context, [node for node in chosen if node != self._here]
            )
            for word in elsewhere:
                for name, node in self._resolve(known, word, is_unit=field != ABOUT):
                    names = by_node.setdefault(node or self._here, [])
                    names += [name] if name not in names else []
        return {node: names for node, names in by_node.items() if node not in self._missing}

    def _chosen(self) -> list[str]:
        """Return the nodes that the client selected."""
        if EVERY in self._nodes or not self._nodes:
            return [self._here, *self._peers.managed]
        return list(dict.fromkeys(other_nodes.checked(self._context, node) for node in self._nodes))

    def _resolve(self, known: Names, word: str, *, is_unit: bool) -> list[tuple[str, str]]:
        """Resolve a name to units or instances, each with its node. Any node may have a subject that is not a unit."""
        try:
            matches = known.resolve(word)
        except NotFound as error:
            if not is_unit:
                return [(word, node) for node in self._chosen()]
            apps = self._context.nodes.apps
            if apps is not None and (reason := why_nowhere(apps.registry.apps, word)):
                text = f"cannot find {word!r} on any node: {reason}"
                raise NotFound(
                    text, hint="run `hw app ls` to see where the other instances are placed", code=error.code
                ) from None
            if self._missing:
                error.hint = f"it may be on {', '.join(sorted(self._missing))}, which did not respond"
            raise
        return list(
            dict.fromkeys(split_node(unit_of(match) if number_of(word) is None else match) for match in matches)
        )


def why_nowhere(apps: Mapping[str, ClusterApp], word: str) -> str:
    """Return why the named instance of a cluster app has no node, or an empty string if there is no such instance."""
    reasons = ((f"{name}/{instance}", reason) for name, app in apps.items() for instance, reason in app.reasons.items())
    return next((reason for name, reason in reasons if word in spellings(name)), "")
