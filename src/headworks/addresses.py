"""Addresses of servers as text: `HOST:PORT`, and URLs as they may be shown. Pure."""

from __future__ import annotations


def bracketed(host: str) -> str:
    """A host as it stands in a URL or before a port: `[::1]` for `::1`."""
    return f"[{host}]" if ":" in host else host


def joined(host: str, port: int) -> str:
    """An address of these parts."""
    return f"{bracketed(host)}:{port}"


def without_login(url: str) -> str:
    """`db/plant` for `postgresql://writer:secret@db/plant?sslmode=require`. The options go too, since a password may
    be one of them. A URL without a user keeps its scheme.
    """
    return url.partition("?")[0].rpartition("@")[2]
