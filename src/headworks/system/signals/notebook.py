"""Stores the notebook (`model/signals/notebook.py`), and keeps it the same on all servers.

A server sends another one the entries that it has not confirmed. If their notebooks then still differ, the response has
all entries. Edge nodes take no part: their views and notes are their own.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

import msgspec

from headworks.errors import Error, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.health.conditions import Condition
from headworks.model.signals.notebook import Entries, NotebookEntries, NotebookEntry, check_room, digest_of, merged
from headworks.system.cluster.exchange_loop import RETRY_S, ExchangeLoop, Round
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext

PATH = "/v1/nodes/notebook"
CONDITION = "history:notebook"


class NotebookFile:
    """Each change is durable before it is visible. Methods raise Unavailable."""

    def __init__(self, home: Path) -> None:
        self.path = home / Layout.NOTEBOOK
        self.on_change: Callable[[], None] = lambda: None
        self._entries: Entries | None = None
        self._writing = asyncio.Lock()

    async def entries(self) -> Entries:
        """The current entries, which never change in place. An unreadable file is tried again, and never replaced."""
        if self._entries is None:
            loaded = await asyncio.to_thread(self._load)
            if self._entries is None:
                self._entries = loaded
        return self._entries

    def _load(self) -> Entries:
        try:
            return merged({}, msgspec.json.decode(self.path.read_bytes(), type=NotebookEntries).entries)
        except FileNotFoundError:
            return {}
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            hint = f"restore {self.path} from a backup, or delete it"
            raise Unavailable(f"cannot read the saved views and notes: {error}", hint=hint) from None

    async def change(self, edit: Callable[[Entries], NotebookEntry]) -> NotebookEntry:
        """Store the entry that `edit` derives from the current ones. Also raises Refused."""
        async with self._writing:
            entries = await self.entries()
            entry = edit(entries)
            if not entry.is_deleted:
                check_room(entries, entry)
            await self._save(merged(entries, [entry]))
            return entry

    async def merge(self, others: list[NotebookEntry]) -> None:
        """Store the newer ones among another server's entries."""
        async with self._writing:
            entries = await self.entries()
            if (newest := merged(entries, others)) != entries:
                await self._save(newest)

    async def _save(self, entries: Entries) -> None:
        content = msgspec.json.encode(NotebookEntries(list(entries.values())))
        try:
            await asyncio.to_thread(files.replace, self.path, content, durable=True)
        except OSError as error:
            raise Unavailable(f"cannot store the views and notes: {error}", code="not_committed") from None
        self._entries = entries
        self.on_change()

    async def respond(self, request: NotebookEntries) -> NotebookEntries:
        """Handle another server's request."""
        await self.merge(request.entries)
        entries = await self.entries()
        digest = digest_of(entries)
        return NotebookEntries([] if digest == request.digest else list(entries.values()), digest)


class Notebook:
    """The `file` of this node, and its exchanges."""

    def __init__(self, context: SystemContext) -> None:
        self._context = context
        self.file = NotebookFile(Path(context.home))
        self._loop = ExchangeLoop(context.nodes)
        self.file.on_change = self._loop.wake.set
        self._confirmed = dict[str, Entries]()  # by server: the entries that it is known to have
        self._exchanging = asyncio.Lock()

    async def follow(self) -> None:
        """Run until cancelled."""
        await self._loop.follow(self._turn)

    async def _turn(self) -> Round:
        conditions = self._context.controller.conditions
        try:
            errors = await self.synchronize()
        except Error as error:
            conditions.set(CONDITION, [Condition(CONDITION, error.message, error.hint, final=True)])
            return Round(poll_s=RETRY_S)
        conditions.set(CONDITION, [])
        return Round(errors)

    async def synchronize(self) -> dict[str, Error]:
        """Exchange with the servers that may lack an entry, and return their errors. Raises Unavailable."""
        peers = self._context.nodes.peers
        async with self._exchanging:
            entries = await self.file.entries()
            servers = [node for node in peers.managed if not peers.is_edge(node)]
            requests = {node: self._request(node, entries) for node in servers if self._confirmed.get(node) != entries}

            async def confirm(node: str, response: NotebookEntries) -> None:
                await self.file.merge(response.entries)
                self._confirmed[node] = merged({}, response.entries) if response.entries else entries

            return await self._loop.send(requests, NotebookEntries, confirm)

    def _request(self, node: str, entries: Entries) -> Question:
        confirmed = self._confirmed.get(node, {})
        news = [entry for entry in entries.values() if confirmed.get(entry.id) != entry]
        return Question("POST", PATH, msgspec.json.encode(NotebookEntries(news, digest_of(entries))))
