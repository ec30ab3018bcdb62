"""Records with declared field types."""

import json

from headworks.streams.log.record_batch import Record


def typed(value: str, /, **types: str) -> Record:
    """A record with this JSON text, as a table source would produce it."""
    return Record(b"k", value.encode(), (("hw-types", json.dumps(types).encode()),) if types else (), 1000)
