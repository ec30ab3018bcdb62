"""The literal values in a unit's `env:` and `env_file:`, which `hw bundle` redacts because programs print them."""

from collections.abc import Iterable, Iterator, Mapping

from headworks.config.reading.variables import VariableError, parse

HARMLESS = frozenset({  # never secret, and redacting them would make logs unreadable
    "true", "false", "none", "null", "auto", "trace", "debug", "info", "warn", "warning", "error", "main", "test",
    "production", "development", "utf-8", "c.utf-8", "localhost", "127.0.0.1",
})  # fmt: skip


def private_values(env: Mapping[str, str]) -> Iterator[str]:
    """The literal parts of the values in `env:`, without their `${…}`."""
    for value in env.values():
        try:
            literals = [part for part in parse(value) if isinstance(part, str)]
        except VariableError:
            literals = [value]
        yield from possible_secrets(literals)


def possible_secrets(texts: Iterable[str]) -> Iterator[str]:
    """Filter out empty and harmless values."""
    return (text for text in texts if text and text.lower() not in HARMLESS)
