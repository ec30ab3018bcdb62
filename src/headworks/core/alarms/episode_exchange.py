"""The messages by which servers learn the episodes of all nodes, and an edge node the notes on its own. Pure.

Each side stores only how far it has received the other's changes, so a restored node gets again what it has lost.
Read next: `system/alarms/episode_replication.py`.
"""

from itertools import islice
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.errors import Refused
from headworks.model.alarms.episodes import Episode
from headworks.names import on_node

BATCH_MAX = 200
EPISODE_BYTES_MAX = 256 << 10


class EpisodeExchange(Struct, frozen=True):
    """Body and response of POST /v1/nodes/episodes: the sender's changes between two of its revisions.

    `received` is the revision up to which it has the recipient's changes.
    """

    after: int = 0
    until: int = 0
    received: int = 0
    more: bool = False
    episodes: Annotated[tuple[dict[str, Any], ...], Meta(max_length=BATCH_MAX)] = ()
    schema: str = "hw.episodes.exchange/1"


class Link(NamedTuple):
    """This node and its peer. If the peer is an edge node, it may read and change only its own episodes."""

    local: str
    peer: str
    is_edge: bool = False

    def carries(self, episode: Episode) -> bool:
        """Whether an episode is shared with the peer."""
        return not episode.is_shared and (not self.is_edge or episode.node == self.peer)


def offer(log: EpisodeLog, link: Link, after: int) -> EpisodeExchange:
    """The next changes for a peer that has received those up to a revision."""
    if after > log.marks.revision:  # this node was restored or replaced
        after = 0
    changes = filter(link.carries, log.changed_after(after))
    batch = list(islice(changes, BATCH_MAX))
    more = next(changes, None) is not None
    named = (item if item.node else replace(item, about=on_node(item.about, link.local)) for item in batch)
    until = batch[-1].revision if more else log.marks.revision
    return EpisodeExchange(after, until, log.marks.received.get(link.peer, 0), more, msgspec.to_builtins(tuple(named)))


def accept(log: EpisodeLog, link: Link, exchange: EpisodeExchange, now: float) -> None:
    """Merge the changes of a peer."""
    try:
        episodes = msgspec.convert(exchange.episodes, list[Episode])
    except msgspec.ValidationError as error:
        raise Refused(f"cannot read the episodes of {link.peer}: {error}") from None
    for episode in episodes:
        if not (episode.node and link.carries(episode)) or len(msgspec.json.encode(episode)) > EPISODE_BYTES_MAX:
            continue
        local = replace(episode, about=episode.about.removesuffix(f"@{link.local}"))
        if (stored := log.episodes.get(episode.id)) is None:
            log.put(local, now)
        elif link.carries(stored):
            log.put(stored.merged(local), now)
    if exchange.after <= log.marks.received.get(link.peer, 0):
        log.marks.received[link.peer] = exchange.until
