"""Selects other nodes and merges their logs with the local ones, for `hw logs`, `hw run` and `hw top`."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from headworks.cli.context import CliContext, missing_nodes
from headworks.client import Client
from headworks.client.responses import Units, Unreachable
from headworks.errors import Error, Unavailable
from headworks.names import EVERY, split_node
from headworks.nodes.identity import Peer, load
lazy from headworks.client.node_output import OPEN_S, AllFollower, Source, open_all, past_of_all
lazy from headworks.host.output.follower import Follower
lazy from headworks.host.output.lines import Line
lazy from headworks.host.output.reader import LogQuery
lazy from headworks.nodes.calls import EDGE_TIMEOUT_S


class OtherNodes:
    """The other nodes that `client` queries, as a source of logs.

    `here` is the name of this node, and `instances` lists the remote instances. Unreachable nodes are reported to
    `report`.
    """

    def __init__(self, client: Client, report: Callable[[str], object], *, follow: bool = False) -> None:
        identity = load(client.home)
        if identity is None:
            raise Unavailable("cannot read logs from other nodes: this platform has a single node")
        listed = client.fetch(Units, "GET", "/v1/units", names=1, node=client.node or EVERY)
        addresses = {} if identity.edge else client.node_addresses()
        self._is_single = client.node not in (None, EVERY)
        self.here, self.instances = identity.name, [name for name in listed["names"] if "@" in name]
        self._report, self._identity = report, identity
        self.missing: list[Unreachable] = listed["unreachable"]
        missing = [] if follow else self.missing
        if missing:
            report(missing_nodes(missing))
        excluded = {identity.name, *(node["node"] for node in missing)}
        self._peers = {
            name: Peer(name, address)
            for name, address in addresses.items()
            if name not in excluded and client.node in (None, EVERY, name)
        }

    @classmethod
    def of(cls, cli: CliContext, *, follow: bool) -> OtherNodes | None:
        """None if there are no other nodes or they cannot be queried. Local logs remain readable either way."""
        client = cli.all_nodes()
        if client.node is None:
            return None
        try:
            return cls(client, lambda text: cli.message(text, "yellow"), follow=follow)
        except Error:
            if cli.node is not None:
                raise
            return None

    def _sources(self, names: Sequence[str]) -> list[Source]:
        """The log sources of these instances, or of all instances if `names` is empty."""
        open_s = EDGE_TIMEOUT_S if self._is_single else OPEN_S
        by_node: dict[str, list[str]] = {} if names else {node: [] for node in self._peers}
        for name in names:
            local, node = split_node(name)
            if node in self._peers:
                by_node.setdefault(node, []).append(local)
        return [Source(self._peers[node], tuple(instances), open_s) for node, instances in by_node.items()]

    def past(self, local_lines: Iterator[Line], names: Sequence[str], query: dict[str, Any]) -> Iterator[Line]:
        """The local lines and those of these remote instances, merged by time."""
        opened, failed = open_all(self._identity, self._sources(names), query)
        for source, error in failed.items():
            self._on_node_lost(source.node.name, error)
        return past_of_all(
            local_lines, opened, query["tail"], lambda stream, error: self._on_node_lost(stream.source.node.name, error)
        )

    def follower(self, local_follower: Follower | None, names: Sequence[str], query: dict[str, Any]) -> AllFollower:
        """Follow the local and the remote output together."""
        return AllFollower(local_follower, self._identity, self._sources(names), query, self._report)

    def _on_node_lost(self, node: str, error: Error) -> None:
        self.missing.append({"node": node, "reason": error.message})
        self._report(error.message)


def follower_of(
    client: Client, names: Sequence[str], query: LogQuery, report: Callable[[str], object], grep: str | None = None
) -> Follower | AllFollower:
    """Follow the output of these instances on any node, or without names, of all nodes that `client` queries.

    `grep` is the pattern of `query`, as a string.
    """
    local_names = [name for name in names if "@" not in name]
    local_follower = Follower(client.home, local_names, query) if local_names or not names else None
    if local_follower is not None and len(local_names) == len(names) and (names or client.node is None):
        return local_follower
    remote_names = [name for name in names if "@" in name]
    return OtherNodes(client, report, follow=True).follower(local_follower, remote_names, remote_query(query, grep))


def remote_query(
    query: LogQuery, grep: str | None = None, level: str | None = None, find: str | None = None
) -> dict[str, Any]:
    """The equivalent of `query` for other nodes. The filters are passed as the user typed them."""
    fields = {name: getattr(query, name) for name in ("since", "until", "tail", "stream", "previous")}
    if find:  # a node that runs 0.6.0 refuses the field
        fields["find"] = find
    return {**fields, "run": split_node(query.run)[0] if query.run else None, "grep": grep, "level": level}
