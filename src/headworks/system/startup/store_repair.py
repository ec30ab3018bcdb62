"""Repairs the store, so that a corrupt entry loses only its own data.

The store reports checksum mismatches to `open_store_of`, and restores those entries from its history if it can.
Otherwise their bytes are saved in `runtime/data/damaged` and the entry is removed; `host/damage_list.py` describes the
consequences. Entries that were corrupted before they had a checksum fail when the state is loaded
(`loop/state_store.py`), and `remove_unreadable` removes them in the same way. `complete` recreates the entries that
each unit requires.

Called by `assemble.py`.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from headworks.config.reading.applied_from import applied_from
from headworks.core.releases.deployed_apps import repaired
from headworks.core.turn import Turn
from headworks.errors import Error
from headworks.home import Layout
from headworks.host.damage_list import describe_entry, keep_entry
from headworks.host.output.files import directory_of, raw_files
from headworks.host.process_log import log
from headworks.model import codec
from headworks.model.keys import (
    CHUNKS,
    OUTBOX,
    PLATFORM_KEY,
    RESERVED_PREFIXES,
    deployment_key,
    instance_key,
    trigger_state_key,
    turn_in,
)
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State, TriggerState
from headworks.store import Delete, Entry, Store, open_store
from headworks.store.errors import OldTables
from headworks.system.loop.large_entries import prefix_of, reassemble
from headworks.system.loop.state_store import Part, StateStore
lazy from headworks.migrations.store_tables import migrate_tables

HEADROOM_BYTES = 512 << 10  # keeps the store writable on a full disk
UNREADABLE = (msgspec.MsgspecError, ValueError, TypeError, LookupError, Error)  # errors from reading damaged data


async def open_store_of(home: Path) -> tuple[Store, list[str]]:
    """Open a platform's store, and return it with the keys of the entries that were lost to corruption."""
    lost: list[str] = []

    def report_entry(entry: Entry, restored: bool) -> None:
        if restored:
            description, _ = describe_entry(entry.key)
            log(f"repaired the corrupt store entry {entry.key} ({description}); no data was lost")
        else:
            _save_corrupt_entry(home, entry.key, entry.value, "checksum mismatch")
            lost.append(entry.key)

    opened = partial(open_store, home / Layout.STORE_FOLDER, on_damage=report_entry, headroom_bytes=HEADROOM_BYTES)
    try:
        return await opened(), lost
    except OldTables:
        migrate_tables(home / Layout.STORE_FILE)
        return await opened(), lost


def _save_corrupt_entry(home: Path, key: str, value: bytes, reason: str) -> None:
    """Save the bytes of a corrupt entry, and log what was lost."""
    description, consequence = describe_entry(key)
    file = keep_entry(home, key, value)
    log(f"store entry {key} ({description}) is corrupt: {reason}; {consequence}. The corrupt bytes are saved in {file}")


async def load(state_store: StateStore, store: Store, home: Path, lost: Sequence[str] = ()) -> State:
    """Load the readable part of the stored state. `lost` lists the entries that are already known to be lost."""
    try:
        state = await state_store.load()
    except UNREADABLE:
        unreadable = await remove_unreadable(store, home)
        if not unreadable:
            raise  # not caused by an entry
        lost = [*lost, *unreadable]
        state = await state_store.load()
    writes = complete(state, home, forget_digest=any(key == PLATFORM_KEY or "/specs/" in key for key in lost))
    if writes:
        await state_store.commit(Turn(state, writes, [], []))
    return state


async def remove_unreadable(store: Store, home: Path) -> list[str]:
    """Remove each unreadable entry of the platform itself. Returns their keys."""
    entries = [entry for prefix in RESERVED_PREFIXES for entry in (await store.list(prefix)).entries]
    chunks = {entry.key: entry.value for entry in entries if entry.key.startswith(f"{CHUNKS}/")}
    lost = []
    for entry in entries:
        if entry.key not in chunks and (reason := _corruption_reason(entry.key, entry.value, chunks)):
            parts = [key for key in chunks if key.startswith(f"{prefix_of(entry.key)}/")]
            _save_corrupt_entry(home, entry.key, b"".join(chunks[key] for key in parts) or entry.value, reason)
            await store.txn((), [Delete(key) for key in (entry.key, *parts)])
            lost.append(entry.key)
    return lost


def _corruption_reason(key: str, value: bytes, chunks: Mapping[str, bytes]) -> str:
    """The reason why this entry is unreadable; empty when it is readable."""
    try:
        value = reassemble(key, value, chunks)
        if key.startswith(f"{OUTBOX}/"):
            turn_in(key)
            msgspec.json.decode(value, type=Part)
        else:
            codec.decode_state([(key, value)])
    except UNREADABLE as error:
        return str(error)
    return ""


def complete(state: State, home: Path, *, forget_digest: bool = False) -> set[str]:
    """Recreate missing entries, so that their units keep working, and return their keys.

    With `forget_digest`, the configuration counts as different from its file, so it can be applied again.
    """
    writes = set[str]()
    if state.spec is None:
        return writes
    if forget_digest:
        name, root = state.spec.name or _platform_name(home), state.spec.root or applied_from(home).folder
        state.spec = msgspec.structs.replace(state.spec, name=name, root=root, digest="")
        state.platform_start = max(
            [state.platform_start, *(armed.platform_start for armed in state.trigger_states.values())]
        )
        writes.add(PLATFORM_KEY)
    for deployment in list(repaired(state)):
        state.deployments[deployment.app] = deployment
        writes.add(deployment_key(deployment.app))
    for full_name, unit in state.spec.units.items():
        if full_name not in state.trigger_states:
            state.trigger_states[full_name] = TriggerState(full_name)
            writes.add(trigger_state_key(full_name))
        for instance in unit.instance_names():
            if instance not in state.instances:
                state.instances[instance] = _recreate_instance(state, unit, instance, home)
                writes.add(instance_key(instance))
    return writes


def _platform_name(home: Path) -> str:
    """The platform's name, which `assemble.py` saves beside the store."""
    try:
        return (home / Layout.PLATFORM_NAME).read_text().strip() or home.name
    except OSError, ValueError:
        return home.name


def _recreate_instance(state: State, unit: UnitSpec, name: str, home: Path) -> Instance:
    """Recreate an instance as after a platform start, without reusing run numbers."""
    number = max((file.number for file in raw_files(directory_of(home, name))), default=0)
    last_start = state.trigger_states[unit.full_name].platform_start
    has_started = last_start > 0 and last_start == state.platform_start
    up = has_started and unit.kind == "service" and any(isinstance(trigger, OnStart) for trigger in unit.triggers)
    return Instance(name, unit.full_name, up=up, reason="the stored state was corrupt", number=number)
