"""The storage layout in ZooKeeper: a commit log, from which every process derives the same state, and a readable tree.

    <root>/app/shop/version/1.4                 an entry, as ZooKeeper's own client shows it
    <root>/.store/head                          the latest revision; each commit updates it with a version check
    <root>/.store/log/00000000000000000017      the commits from revision 17 on that were written together
    <root>/.store/parts/…                       checkpoints, and commits too large for one znode
    <root>/.store/leases/<id>                   a lease's TTL; rewritten by each keepalive
    <root>/.store/turn                          non-empty while one process has write priority
    <root>/.store/housekeeper                   the process that expires leases and compacts the history

ZooKeeper keeps no history, and its watches miss the changes made while a client is disconnected. So each commit is one
`multi` that atomically updates the readable tree and appends to the log. The state is the last checkpoint plus the log
since then. The tree is for display only, and manual changes to it have no effect.

Revisions are independent of ZooKeeper's own, so a copy of these znodes in another ensemble is a working store.

Next: `sequencer.py`, which writes all this.
"""

import asyncio
import secrets
import uuid
from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import batched, pairwise

import msgspec
from kazoo.exceptions import NodeExistsError, NoNodeError
from msgspec import Struct

from headworks.errors import Corrupt
from headworks.store.types import Entry, Event
from headworks.store.watches import parents
from headworks.store.zookeeper.session import Create, Rejected, Remove, ZookeeperSession, refusal

FORMAT = 1
DIRECTORY = ".store"
PART_BYTES = 900_000  # ZooKeeper accepts 1,048,575 bytes per request (jute.maxbuffer)
CHECKPOINT = "checkpoint"
COMMITS_PER_READ = 64
COMMITS_BYTES = 100  # overhead in addition to the batches
COMMITS_IN_HEAD = 32
CHANGES_PER_REMOVAL = 500


class Stored(Struct, frozen=True):
    """A blob split across znodes, which are written before anything refers to them. `rev` is its last revision."""

    rev: int
    name: str
    parts: int


class Head(Struct, frozen=True):
    """A summary of the latest state. `commits` holds the first revision of each recent log znode."""

    store_id: str
    epoch: int = 1
    rev: int = 0
    compact_rev: int = 0
    checkpoint: Stored | None = None
    commits: tuple[int, ...] = ()
    format: int = FORMAT


class Commits(Struct, frozen=True, array_like=True):
    """The events committed by one `multi`, at consecutive revisions from `first`.

    `after` is the preceding revision. `writer` distinguishes this commit from another process's concurrent attempt.
    """

    after: int
    first: int
    writer: int
    batches: tuple[tuple[Event, ...], ...] = ()
    stored: Stored | None = None  # set if the batches are stored separately

    @property
    def last(self) -> int:
        return self.first + len(self.batches) - 1


encode = msgspec.msgpack.Encoder().encode
_commits = msgspec.msgpack.Decoder(Commits)
_batches = msgspec.msgpack.Decoder(tuple[tuple[Event, ...], ...])
_entries = msgspec.msgpack.Decoder(tuple[Entry, ...])


class ZookeeperLog:
    """Reads and writes the store's internal znodes, under `root` + `directory`. Methods may raise `ConnectionLoss`."""

    def __init__(self, session: ZookeeperSession, root: str, directory: str = "") -> None:
        self.root = root
        self.folder = f"{root}{directory}/{DIRECTORY}"
        self.head_path = f"{self.folder}/head"
        self._session = session

    def path(self, first: int) -> str:
        return f"{self.folder}/log/{first:020}"

    def lease_path(self, lease: int) -> str:
        return f"{self.folder}/leases/{lease:016x}"

    def lease_at(self, path: str) -> int:
        """The ID of the lease at `path`, or 0 if it is not a lease's znode."""
        parent, _, name = path.rpartition("/")
        return int(name, 16) if parent == f"{self.folder}/leases" else 0

    async def head(self, changed: Callable[[], None] | None = None) -> tuple[Head, int]:
        """The head and the version of its znode. Creates an empty store where there is none."""
        while True:
            try:
                data, stat = await self._session.get(self.head_path, changed)
            except NoNodeError:
                await self._create()
                continue
            try:
                head = msgspec.json.decode(data, type=Head)
            except msgspec.MsgspecError as error:
                problem = f"{self.head_path} contains unexpected data ({error})"
                raise Corrupt(f"cannot read the store in ZooKeeper: {problem}") from error
            if head.format > FORMAT:
                raise Corrupt(
                    f"cannot read the store in ZooKeeper: it has format {head.format}, but this version supports "
                    f"format {FORMAT}",
                    hint="update Headworks on this node",
                )
            return head, stat.version

    async def _create(self) -> None:
        """Create an empty store. If several processes race, one succeeds."""
        for path in parents(self.folder):
            if path != "/" and not await self._session.exists(path):  # this user may lack access to its parent
                await self._ignore_existing(Create(path, shared=path != self.root))
        children = [Create(f"{self.folder}/{name}") for name in ("log", "parts", "leases", "turn")]
        head = Create(self.head_path, msgspec.json.encode(Head(uuid.uuid4().hex)))
        await self._ignore_existing(Create(self.folder), *children, head)

    async def _ignore_existing(self, *changes: Create) -> None:
        try:
            await self._session.multi(changes)
        except Rejected as rejected:
            if not isinstance(rejected.reason, NodeExistsError):
                raise refusal(rejected.reason) from None

    # The log.

    async def read(self, head: Head, after: int) -> list[Commits]:
        """A page of commits up to `head`, starting with the revision following `after`. Raises `NoNodeError` if it is
        gone.
        """
        names: Sequence[int] = head.commits
        if not names or names[0] > after + 1:
            names = await self.names()
        start = max(0, bisect_right(names, after + 1) - 1)
        page = [name for name in names[start : start + COMMITS_PER_READ] if name <= head.rev]
        loaded = await asyncio.gather(*(self._read_one(name) for name in page))
        loaded = [commits for commits in loaded if commits.last > after]
        if not loaded or loaded[0].after > after:
            raise NoNodeError
        return loaded

    async def names(self) -> list[int]:
        """The first revision of each retained log znode."""
        return sorted(int(name) for name in await self._session.children(f"{self.folder}/log"))

    async def _read_one(self, first: int) -> Commits:
        data, _ = await self._session.get(self.path(first))
        commits = _commits.decode(data)
        if commits.stored is None:
            return commits
        return msgspec.structs.replace(commits, batches=_batches.decode(await self._load(commits.stored)), stored=None)

    async def encode(self, commits: Commits, room_bytes: int) -> bytes:
        """Encode a log znode. Batches that exceed `room_bytes` are first written to separate parts."""
        body = encode(commits.batches)
        if len(body) + COMMITS_BYTES <= room_bytes:
            return encode(commits)
        stored = await self._store("commits", body, commits.last)
        return encode(msgspec.structs.replace(commits, batches=(), stored=stored))

    async def has(self, commits: Commits) -> bool:
        """Whether this exact commit is in the log."""
        try:
            data, _ = await self._session.get(self.path(commits.first))
        except NoNodeError:
            return False
        return _commits.decode(data).writer == commits.writer

    # Checkpoints.

    async def load_checkpoint(self, head: Head) -> tuple[Entry, ...]:
        """The entries of the last checkpoint. Raises `NoNodeError` if it has since been replaced."""
        return () if head.checkpoint is None else _entries.decode(await self._load(head.checkpoint))

    async def store_checkpoint(self, entries: Sequence[Entry], rev: int) -> Stored:
        """Write a checkpoint. It takes effect once the head refers to it."""
        return await self._store(CHECKPOINT, encode(entries), rev)

    async def _store(self, kind: str, body: bytes, rev: int) -> Stored:
        parts = [body[start : start + PART_BYTES] for start in range(0, len(body), PART_BYTES)]
        stored = Stored(rev, f"{kind}-{rev:020}-{secrets.token_hex(4)}", len(parts))
        for path, part in zip(self._paths(stored), parts, strict=True):
            await self._session.multi([Create(path, part)])
        return stored

    async def _load(self, stored: Stored) -> bytes:
        parts = await asyncio.gather(*(self._session.get(path) for path in self._paths(stored)))
        return b"".join(data for data, _ in parts)

    def _paths(self, stored: Stored) -> list[str]:
        return [f"{self.folder}/parts/{stored.name}-{index:04}" for index in range(stored.parts)]

    # Compaction.

    async def remove(self, head: Head, upto: int) -> None:
        """Delete the commits up to `upto`, oldest first, along with their parts and any superseded checkpoints."""
        names = await self.names()
        old = [self.path(first) for first, following in pairwise(names) if following <= upto + 1]
        newest = head.checkpoint or Stored(0, "", 0)
        for name in await self._session.children(f"{self.folder}/parts"):
            kind, rev, _ = name.split("-", 2)
            is_old = int(rev) <= (newest.rev if kind == CHECKPOINT else upto)
            if is_old and not (newest.parts and name.startswith(newest.name)):
                old.append(f"{self.folder}/parts/{name}")
        for paths in batched(old, CHANGES_PER_REMOVAL):
            try:
                await self._session.multi([Remove(path) for path in paths])
            except Rejected:
                return  # another process has deleted some; retry next time
