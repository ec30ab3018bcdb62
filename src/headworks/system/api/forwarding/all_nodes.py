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

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

import msgspec
from msgspec.structs import replace
from starlette.responses import Response

from headworks.errors import Error, NotFound
from headworks.model.cluster.assignments import ClusterApp
from headworks.model.cluster.merged_response import MergedResponse, NodeResponse, Unreachable
from headworks.names import EVERY, Names, number_of, spellings, split_node, unit_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http
from headworks.system.api.forwarding import node_requests, other_nodes
from headworks.system.api.forwarding.other_nodes import NodeResponses, Query
from headworks.system.api.request_body import WAIT_S_MAX, number
from headworks.system.cluster.membership import ONE_NODE
from headworks.system.cluster.peers import Question, decode_response

SUBJECT_PARAMETER = "about"  # query parameter for the subject of an event, which need not be a unit
UNIT_PARAMETERS = ("name", SUBJECT_PARAMETER)  # query parameters that hold unit names
SINGLE_NODE_TIMEOUT_S = 30.0  # timeout for a request to a single node, which may have much to read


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
    return await (call.query_by_name() if http.path_params else call.query_all())


class _Call:
    """One request, split across the nodes that it concerns. `local_node` is the name of this node."""

    def __init__(self, context: ApiContext, declared: Endpoint, http: Http, local_node: str) -> None:
        self._context, self._declared, self._http, self._local_node = context, declared, http, local_node
        self._peers = context.nodes.peers
        self._nodes = http.query_params.getlist("node")
        self._query = [(name, value) for name, value in http.query_params.multi_items() if name != "node"]
        self._missing = dict[str, Error]()  # nodes that did not respond, with the error

    async def _query_local(self, query: Query, **path_params: str) -> Any:
        """Run the handler on this node."""
        overrides = {"path_params": path_params, "query_string": urlencode(query).encode()}
        response = await self._declared.handler(
            self._context, Http({**self._http.scope, **overrides}, self._http.receive)
        )
        return (
            replace(response, node=self._local_node) if self._nodes and isinstance(response, NodeResponse) else response
        )

    async def _query_single_node(self, node: str, path: str, query: Query, shape: Any) -> tuple[bytes, Any]:
        """Query a single node, with a longer timeout than a fan-out. Returns the raw and the decoded body."""
        wait_s = number(self._http, "wait", 0, WAIT_S_MAX)
        request = Question("GET", other_nodes.target(path, query))
        response = await self._peers.request_long_running(node, request, SINGLE_NODE_TIMEOUT_S + wait_s)
        return response.body, decode_response(node, response, shape)

    # --- named resources, which are on one node

    async def query_by_name(self) -> Any:
        """Respond for the resource in the path. If all nodes are selected, look for it on the others too."""
        (field, typed), *_ = self._http.path_params.items()
        name, node = split_node(typed)
        if node_requests.NODE_SEPARATOR in node:
            return await self._of_request(name, node.split(node_requests.NODE_SEPARATOR))
        node = node or next(iter(self._nodes), "")
        if node == EVERY and issubclass(self._declared.answer, MergedResponse):
            known, self._missing = await other_nodes.collect_names(self._context, self._peers.managed)
            name_by_node = {node or self._local_node: name for name, node in self._resolve(known, name, is_unit=True)}
            path = other_nodes.path_of(self._declared.path, name := next(iter(name_by_node.values())))
            return await self._query_and_merge(path, dict.fromkeys(name_by_node, self._query), **{field: name})
        if node in ("", EVERY, self._local_node):
            try:
                return await self._query_local(self._query, **{field: name})
            except NotFound as error:
                if node != EVERY or error.code != "no_such_unit":
                    raise
                known, _ = await other_nodes.collect_names(self._context, self._peers.managed)
                name, node = split_node(known.resolve(name)[0])
        body, _ = await self._query_single_node(
            node, other_nodes.path_of(self._declared.path, name), self._query, msgspec.Raw
        )
        return Response(body, media_type="application/json")

    async def _of_request(self, id: str, nodes: Sequence[str]) -> Any:
        """Return the merged status of a request that was sent to several nodes."""
        path = other_nodes.path_of(self._declared.path, id)

        async def response_of(node: str) -> Any:
            if node != self._local_node:
                return (await self._query_single_node(node, path, self._query, dict[str, Any]))[1]
            return msgspec.to_builtins(await self._query_local(self._query, id=id))

        responses = await asyncio.gather(*(response_of(other_nodes.check_node(self._context, node)) for node in nodes))
        return node_requests.merge_responses(dict(zip(nodes, responses, strict=True)))

    # --- lists, merged from all nodes

    async def query_all(self) -> Any:
        """Query the selected nodes and merge their responses."""
        typed = [value for name, value in self._query if name in UNIT_PARAMETERS]
        if not self._nodes and not any("@" in word for word in typed):
            return await self._declared.handler(self._context, self._http)
        shape = self._declared.answer
        assert issubclass(shape, MergedResponse)
        changed = shape.part_of(self._http.query_params)
        kept = [(name, value) for name, value in self._query if name not in (*UNIT_PARAMETERS, *changed)]
        field = next((name for name, _ in self._query if name in UNIT_PARAMETERS), "")
        queries: dict[str, Query] = {
            node: [*kept, *changed.items(), *((field, word) for word in words)]
            for node, words in (await self._names_by_node(typed, field)).items()
        }
        return await self._query_and_merge(self._declared.path, queries)

    async def _query_and_merge(self, path: str, queries: dict[str, Query], **path_params: str) -> Any:
        """Send each node its query and merge the responses."""
        shape, local_query = self._declared.answer, queries.pop(self._local_node, None)
        own_answer, others = await asyncio.gather(
            self._local_response(local_query, path_params),
            self._remote_responses(path, queries, is_alone=local_query is None and len(queries) == 1),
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
        if stand_ins := self._declared.stand_ins:
            responses |= await stand_ins(self._context, self._http, others.found, [item.node for item in unreachable])
        joined = shape.joined(responses, self._local_node, self._http.query_params)
        return replace(joined, node=self._local_node, unreachable=unreachable)

    async def _local_response(self, query: Query | None, path_params: dict[str, str]) -> NodeResponses:
        """Return this node's response, if it has a query. NotFound is not fatal: other nodes may have the resource."""
        if query is None:
            return NodeResponses({}, {})
        try:
            return NodeResponses({self._local_node: await self._query_local(query, **path_params)}, {})
        except NotFound as error:
            return NodeResponses({}, {self._local_node: error})

    async def _remote_responses(self, path: str, queries: dict[str, Query], *, is_alone: bool) -> NodeResponses:
        """Return the responses of the other nodes."""
        shape = self._declared.answer
        if not is_alone:
            return await other_nodes.query_nodes(self._context, path, queries, shape)
        ((node, query),) = queries.items()
        return NodeResponses({node: (await self._query_single_node(node, path, query, shape))[1]}, {})

    async def _names_by_node(self, typed: Sequence[str], field: str) -> dict[str, list[str]]:
        """Map each selected node to the names to query it for."""
        chosen = self._selected_nodes()
        if not typed:
            return {node: [] for node in chosen}
        by_node, elsewhere = dict[str, list[str]](), list[str]()
        for word in typed:
            name, node = split_node(word)
            if node not in ("", EVERY) or len(chosen) == 1:
                by_node.setdefault(other_nodes.check_node(self._context, node or chosen[0]), []).append(name)
            else:
                elsewhere.append(name)
        if elsewhere:
            known, self._missing = await other_nodes.collect_names(
                self._context, [node for node in chosen if node != self._local_node]
            )
            for word in elsewhere:
                for name, node in self._resolve(known, word, is_unit=field != SUBJECT_PARAMETER):
                    names = by_node.setdefault(node or self._local_node, [])
                    names += [name] if name not in names else []
        return {node: names for node, names in by_node.items() if node not in self._missing}

    def _selected_nodes(self) -> list[str]:
        """Return the nodes that the client selected."""
        if EVERY in self._nodes or not self._nodes:
            return [self._local_node, *self._peers.managed]
        return list(dict.fromkeys(other_nodes.check_node(self._context, node) for node in self._nodes))

    def _resolve(self, known: Names, word: str, *, is_unit: bool) -> list[tuple[str, str]]:
        """Resolve a name to units or instances, each with its node. Any node may have a subject that is not a unit."""
        try:
            matches = known.resolve(word)
        except NotFound as error:
            if not is_unit:
                return [(word, node) for node in self._selected_nodes()]
            apps = self._context.nodes.apps
            if apps is not None and (reason := unplaced_reason(apps.registry.apps, word)):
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


def unplaced_reason(apps: Mapping[str, ClusterApp], word: str) -> str:
    """Return why the named instance of a cluster app has no node, or an empty string if there is no such instance."""
    reasons = ((f"{name}/{instance}", reason) for name, app in apps.items() for instance, reason in app.reasons.items())
    return next((reason for name, reason in reasons if word in spellings(name)), "")
