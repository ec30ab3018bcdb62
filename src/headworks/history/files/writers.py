"""The writers of an archive. A stage gets a new tag after a restore, and each further node has its own."""

from collections.abc import Sequence

from headworks.connector_api.claims import TAG
from headworks.history.files.file_names import RECOMPUTED
from headworks.history.files.storage import Storage, StoredFile
from headworks.model.stage.specs import stage_of_group


def writer_of(key: str) -> str:
    """The tag in the key of a slot; empty for the default key."""
    match = TAG.search(stage_of_group(key))
    return match[0] if match else ""


def same_writers(storage: Storage, listed: Sequence[StoredFile], writer: str) -> set[str]:
    """The tags that a writer has had across restores. Only the first writer of an archive can recompute it."""

    def first(tag: str) -> str:
        if tag == RECOMPUTED:
            return ""
        return writer_of(key) if (key := storage.claim(tag).first_key) else tag

    own = first(writer)
    return {tag for tag in {file.name.writer for file in listed} if first(tag) == own}
