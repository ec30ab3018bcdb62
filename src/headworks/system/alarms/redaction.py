"""Removes this node's secrets from the alerts and episodes that another node or a viewer receives."""

import asyncio

import msgspec

from headworks.config.known_secrets import KnownSecrets
from headworks.foundation.redact import Redactor
from headworks.model.alarms.episodes import Episode


async def without_secrets[Message](secrets: KnownSecrets, message: Message) -> Message:
    """IDs stay, since nodes match their copies by them."""

    def redact() -> Message:
        redactor = secrets.redactor()
        if not redactor.has_known(msgspec.json.encode(message).decode()):
            return message
        return msgspec.convert(redactor.cleaned(msgspec.to_builtins(message), keeps_ids=True), type(message))

    return await asyncio.to_thread(redact)


def visible_episode(episode: Episode, redactor: Redactor | None) -> Episode:
    """Redact the ID of its alert, which is percent-encoded, before it is searched or shown."""
    if redactor is None or (id := redactor.identifier(episode.about)) == episode.about:
        return episode
    return msgspec.structs.replace(episode, about=id, text=episode.text.replace(episode.about, id))
