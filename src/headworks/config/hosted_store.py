"""The names and addresses of the replicated services that `hw store host` declares."""

import re
from collections.abc import Iterable

OWNER = "hw store host"
ADDRESSES = {  # by recipe
    "etcd": "etcd://root:{password}@{servers}",
    "zookeeper": "zookeeper://root:{password}@{servers}?auth=sasl",
}
PORT_NAMES = {"etcd": ("port", "peer"), "zookeeper": ("port", "peer", "election")}
PORT = 12379  # not 2379, where Debian's package starts an etcd of its own
_SERVICE = re.compile(r"\w+://root:\$\{secret:(store-\d+)\.admin\.password\}@127\.0\.0\.1:")


def hosted_address(engine: str, password: str, ports: Iterable[int]) -> str:
    """The store address of an ensemble with these client ports."""
    return ADDRESSES[engine].format(password=password, servers=",".join(f"127.0.0.1:{port}" for port in ports))


def hosting_service(address: str) -> str:
    """The service behind a store address; empty for an embedded or external store."""
    match = _SERVICE.match(address)
    return match[1] if match else ""


def tenant_prefix(ensemble: str, cluster_id: str) -> str:
    """The keys of a replicated service. The ensemble's name keeps the copy that a store migration makes out of use."""
    return f"/tenants/{ensemble}/{cluster_id}"


def generation(service: str) -> int:
    """The N of `store-N`, or 0 for other names.

    The store's location has this number while it is there. Location numbers only grow, so an ensemble with a lower
    number than the current location can be deleted even during a concurrent move.
    """
    match = re.fullmatch(r"store-(\d{1,9})", service)
    return int(match[1]) if match else 0
