"""Server addresses: `HOST:PORT`, and URLs that are safe to display. Pure."""

lazy from ipaddress import ip_address


def bracket_ipv6(host: str) -> str:
    """Bracket an IPv6 address for use in a URL or before a port: `[::1]` for `::1`."""
    return f"[{host}]" if ":" in host else host


def join_host_port(host: str, port: int) -> str:
    """Format as `HOST:PORT`."""
    return f"{bracket_ipv6(host)}:{port}"


def is_loopback(host: str) -> bool:
    """Whether the host is a loopback address or `localhost`."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def strip_credentials(url: str) -> str:
    """Strip credentials: `db/plant` for `postgresql://writer:secret@db/plant?sslmode=require`.

    The query is removed too, since it may contain a password. A URL without a user keeps its scheme.
    """
    return url.partition("?")[0].rpartition("@")[2]
