"""Forwards changes to other nodes, so that `hw restart api.2@edge-1` works on any node.

A name with `@` is sent to that node, which resolves it. Other names refer to this node's units, except that the units
of a cluster app are addressed on all its nodes. `?node=edge-1` applies to names without `@` and to requests for all
units; `?node=every` selects all nodes that are up.

Every node validates the request first, so an error or an unavailable node changes nothing anywhere. The request has the
same ID on all nodes, and is reported here as `ID@edge-1` or `ID@edge-1+main`. Restarts proceed node by node
(`core/cluster/restart_order.py`).
"""

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from headworks import names
from headworks.core.cluster.restart_order import AFTER_NODES, ROLLING_VERBS, predecessors
from headworks.errors import NODE_UNAVAILABLE, Error, NotFound, Unavailable, from_dict
from headworks.host.output.files import was_unit
from headworks.model.cluster.merged_response import Unreachable
from headworks.names import EVERY, app_of, number_of, on_node, short, split_node, unit_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http
from headworks.system.api.forwarding import other_nodes
from headworks.system.api.request_body import caller_of, content, with_body
from headworks.system.api.supervision.requests import sanitize_text
from headworks.system.cluster.peers import ALIVE, Question, decode_response
from headworks.system.replicas.guards import STOPPING_VERBS, protect_quorums

ACCEPT_TIMEOUT_S = 60.0  # a node with thousands of units may take this long to commit a request
NODE_SEPARATOR = "+"  # separates the nodes in a request ID
NAMED_MAX = 3
Answer = dict[str, Any]


async def answer(context: ApiContext, declared: Endpoint, http: Http) -> Any:
    """Handle a local user's change, forwarding it to the nodes that it concerns."""
    data = await content(http)
    try:
        body = msgspec.json.decode(data, type=dict[str, Any])
        targets = msgspec.convert(body.get("targets", []), list[str])
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return await declared.handler(context, _rebuild_request(http, data))  # the handler reports the error
    change = _Change(context, declared, http, body)
    words = await change.words(targets)
    if words.keys() <= {change.here} and not change.down:
        return await change.own(words.get(change.here, targets))
    return await change.everywhere(words)


def _rebuild_request(http: Http, data: bytes, query: str = "") -> Http:
    """Rebuild the request with a body that was already consumed."""
    return with_body(http, data, query_string=query.encode())


class _Change:
    """One change, split across the nodes that it concerns. `here` is the name of this node."""

    def __init__(self, context: ApiContext, declared: Endpoint, http: Http, body: Answer) -> None:
        assert context.nodes.identity is not None
        self.here = context.nodes.identity.name
        self._context, self._declared, self._http, self._body = context, declared, http, body
        self.down = list[str]()  # affected nodes that are down
        self._peers = context.nodes.peers
        self._named: set[str] = set()  # nodes that the user has named; other edge nodes may be skipped
        self._skipped: dict[str, Error] = {}
        self._predecessors: dict[str, list[str]] = {}
        self._was_unit = partial(was_unit, context.home)
        self._nodes = [
            node if node == EVERY else other_nodes.check_node(context, node)
            for node in http.query_params.getlist("node")
        ]

    # --- selecting the nodes

    async def words(self, targets: Sequence[str]) -> dict[str, list[str]]:
        """Map each affected node to its target names. The result may be empty if only this node is affected."""
        self._named = {*self._nodes, *(split_node(target)[1] for target in targets)}
        if not targets:
            return {node: [] for node in (await self._responsive() if EVERY in self._nodes else self._nodes)}
        names.refuse_runs("change", targets)
        by_node, unresolved = dict[str, list[str]](), list[tuple[str, str]]()
        for target in targets:
            name, named = split_node(target)
            for node in [named] if named else self._nodes or [""]:
                if node == EVERY or (not node and not self._is_local_only(name)):
                    unresolved.append((name, node))
                else:
                    by_node.setdefault(other_nodes.check_node(self._context, node or self.here), []).append(name)
        if unresolved:
            known, missing = await other_nodes.collect_names(self._context, self._live_nodes()[1:], self._was_unit)
            for name, node in unresolved:
                for target_node, resolved in self._locate(known, name, is_everywhere=node == EVERY):
                    by_node.setdefault(target_node, []).append(resolved)
            for node, error in missing.items():
                if not self._skip(node, error):
                    raise _with_unchanged_hint(error)
        return {node: list(dict.fromkeys(node_targets)) for node, node_targets in by_node.items()}

    def _live_nodes(self) -> list[str]:
        """Return this node and those believed to be up. The rest are recorded in `down` for the response."""
        members, others = self._context.nodes.members, self._context.nodes.peers.managed
        self.down = [name for name in others if members and not members.cut_off_at and not members.is_up(name)]
        return [self.here, *(name for name in others if name not in self.down)]

    async def _responsive(self) -> list[str]:
        """The nodes that are up, without silent edge nodes, whose heartbeats take minutes to expire."""
        nodes = self._live_nodes()
        responses = await self._peers.ask_all({node: ALIVE for node in nodes[1:] if self._peers.is_edge(node)})
        return [node for node in nodes if not self._skip(node, responses.get(node))]

    def _skip(self, node: str, response: object) -> bool:
        """Leave out an unreachable edge node, unless the user has named it. Returns whether it was left out."""
        if not isinstance(response, Unavailable) or node in self._named or not self._peers.is_edge(node):
            return False
        self._skipped[node] = response
        self.down.append(node)
        return True

    def _not_delivered(self, node: str) -> Unreachable:
        reason = f"{self._skipped[node].message}; it" if node in self._skipped else f"{node} is down and"
        return Unreachable(node, f"{reason} did not receive the request", self._peers.is_edge(node))

    def _is_local_only(self, name: str) -> bool:
        """Whether a name refers to a unit that exists only on this node."""
        try:
            return not self._is_shared(names.resolve(name, self._context.controller.state.instances, self._was_unit)[0])
        except NotFound:
            return False

    def _is_shared(self, name: str) -> bool:
        """Whether the unit belongs to a cluster app."""
        return self._context.nodes.apps is not None and self._context.nodes.apps.registry.is_shared(app_of(name))

    def _locate(self, known: names.Names, name: str, *, is_everywhere: bool) -> list[tuple[str, str]]:
        """Resolve a name to pairs of node and name. Raises NotFound if the user must specify the node."""
        matches = known.resolve(name)
        if not is_everywhere and not self._is_shared(matches[0]):
            hint = f"matches on other nodes: {', '.join(map(short, matches[:NAMED_MAX]))}"
            raise NotFound(f"cannot find {name!r} on this node", hint=hint, code="no_such_unit")
        pairs = (split_node(unit_of(match) if number_of(name) is None else match) for match in matches)
        return [(node or self.here, match) for match, node in pairs]

    # --- executing the change

    def _body_for(self, node: str, targets: Sequence[str]) -> Answer:
        body = {**self._body, "targets": targets} if targets else self._body
        if earlier := self._predecessors.get(node):
            return {**body, "args": {**body.get("args", {}), AFTER_NODES: earlier}}
        return body

    async def own(self, targets: Sequence[str], query: str = "") -> Any:
        """Run the handler on this node for its targets."""
        data = msgspec.json.encode(self._body_for(self.here, targets))
        return await self._declared.handler(self._context, _rebuild_request(self._http, data, query))

    async def everywhere(self, words: Mapping[str, Sequence[str]]) -> Answer:
        """Validate the change on all affected nodes, then submit it and merge the responses."""
        if "verb" in self._body:
            self._body.setdefault("id", f"r-{secrets.token_hex(5)}")
        checked = await self._send_to_nodes(words, "check=1")
        agreed = {node: response for node, response in checked.items() if not self._skip(node, response)} or checked
        selected = {node: result for node, result in agreed.items() if not _selects_nothing(result)}
        for error in (selected or agreed).values():
            if isinstance(error, Error):
                raise _with_unchanged_hint(error)
        if self._body.get("verb") in STOPPING_VERBS and not self._body.get("args", {}).get("force"):
            stopped = {node: part["targets"] for node, part in selected.items() if not isinstance(part, Error)}
            await protect_quorums(self._context.replicas, f"{self._body['verb']} these members", stopped)
        if self._body.get("verb") in ROLLING_VERBS:
            targets = {node: part["targets"] for node, part in selected.items() if not isinstance(part, Error)}
            servers = {node: units for node, units in targets.items() if not self._peers.is_edge(node)}
            self._predecessors = predecessors(servers, self.here)  # edge nodes may not query other nodes
        responses = await self._send_to_nodes(
            {node: node_targets for node, node_targets in words.items() if node in selected}
        )
        failed = [result.message for result in responses.values() if isinstance(result, Error)]
        if failed:  # despite passing the check
            id = on_node(str(self._body.get("id", "")), NODE_SEPARATOR.join(sorted(responses)))
            hint = (
                f"some nodes may still execute the request; check with `hw requests {id}`"
                if "id" in self._body
                else "some nodes may still execute the request"
            )
            raise Unavailable("; ".join(failed), hint=hint, code=NODE_UNAVAILABLE)
        joined = merge_responses({node: result for node, result in responses.items() if not isinstance(result, Error)})
        missing = [self._not_delivered(node) for node in self.down]
        if self._misses_edge_units(joined.get("targets", ())):
            joined["incomplete"] = True
        return {**joined, "unreachable": missing} if missing else joined

    def _misses_edge_units(self, targets: Sequence[str]) -> bool:
        """Whether a skipped edge node was addressed with `every`, or is assigned one of these units."""
        edges, apps = [node for node in self.down if self._peers.is_edge(node)], self._context.nodes.apps
        if not edges or EVERY in self._named or apps is None or (cluster := apps.status.cluster()) is None:
            return bool(edges)
        assigned = {
            f"{app}/{unit}"
            for node in cluster.shares.keys() & edges
            for app, assignment in cluster.shares[node].apps.items()
            for unit in assignment.units
        }
        return any(unit_of(split_node(target)[0]) in assigned for target in targets)

    async def _send_to_nodes(self, words: Mapping[str, Sequence[str]], query: str = "") -> dict[str, Answer | Error]:
        """Send each node its targets, and return the responses or errors."""
        responses = await asyncio.gather(*(self._send_to_node(node, targets, query) for node, targets in words.items()))
        return dict(zip(words, responses, strict=True))

    async def _send_to_node(self, node: str, targets: Sequence[str], query: str) -> Answer | Error:
        try:
            if node == self.here:
                local_response: Answer = msgspec.to_builtins(await self.own(targets, query))
                return local_response
            by = sanitize_text(str(self._body.get("by", ""))) or await caller_of(self._http)
            body = {name: value for name, value in self._body_for(node, targets).items() if name != "by"}
            data = msgspec.json.encode(body)
            path = self._declared.path + (f"?{query}" if query else "")
            response = await self._context.nodes.peers.request_long_running(
                node, Question("POST", path, data, by), ACCEPT_TIMEOUT_S
            )
            remote_response: Answer = decode_response(node, response, dict[str, Any])
            return remote_response
        except Error as error:
            return error


def _selects_nothing(response: Answer | Error) -> bool:
    """Whether a node has no unit that a request selects."""
    return isinstance(response, Error) and response.code == "nothing_selected"


def _with_unchanged_hint(error: Error) -> Error:
    """Copy the error, adding the hint that no node was changed."""
    same = from_dict(error.to_dict())
    same.hint = "\n".join(filter(None, [error.hint, "nothing was changed on any node"]))
    return same


# --- merging responses


def merge_responses(responses: Mapping[str, Answer]) -> Answer:
    """Merge the nodes' responses, which are either a request or lists."""
    first, *_ = responses.values()
    if "verb" in first:
        return _merge_request(responses)
    if "requests" in first:
        parts = {node: response["requests"][0] for node, response in responses.items()}
        return {**first, "requests": [_merge_request(parts)]}
    return {
        name: [entry for response in responses.values() for entry in response[name]]
        if isinstance(value, list)
        else value
        for name, value in first.items()
    }


def _merge_request(responses: Mapping[str, Answer]) -> Answer:
    """Merge the nodes' copies of a request. It is finished once it has finished on all of them."""
    first, *_ = responses.values()
    statuses = {request["status"] for request in responses.values()}
    status = next((status for status in ("open", "failed") if status in statuses), "done")
    nodes = NODE_SEPARATOR.join(sorted(responses))
    return {
        **first,
        "id": on_node(split_node(first["id"])[0], nodes),
        "status": status,
        "targets": [name for request in responses.values() for name in request["targets"]],
        "runs": {name: run for request in responses.values() for name, run in request["runs"].items()},
        "result": "; ".join(request["result"] for request in responses.values() if request["result"]),
        "ended_at": max((request["ended_at"] or 0.0 for request in responses.values()), default=0.0) or None,
        **{name: sum(request[name] for request in responses.values()) for name in ("ended", "failed", "taken_back")},
    }
