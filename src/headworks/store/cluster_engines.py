"""Opens the cluster store on the engine selected by the scheme of its address.

    address = "postgresql://plant:${secret:db}@db/plant"
    store = await open_cluster(address, "/headworks/plant", partial(with_secrets, home))

Opening raises `Unavailable` if the engine is unreachable; after that, the engine reconnects automatically. Each engine
takes the address as a function and calls it for every connection, so a rotated password takes effect.

To add an engine, write a function that opens it and add it to `ENGINES`. It must pass the contract suite, which
tests/contracts/store/conftest.py runs on all engines. Document it in docs/clusters/external-store.md.

Next: `postgresql/engine.py`.
"""

from collections.abc import Awaitable, Callable

from headworks.errors import Refused
from headworks.foundation import installer
from headworks.store.engine import Engine
from headworks.store.prefixed import PrefixedEngine
from headworks.store.store import Store
lazy from headworks.store.etcd.engine import Etcd
lazy from headworks.store.postgresql.engine import Postgresql
lazy from headworks.store.zookeeper.engine import Zookeeper, ZookeeperOptions

type Address = Callable[[], str]


async def _postgresql(address: Address) -> Engine:
    return await Postgresql.open(address)


async def _etcd(address: Address) -> Engine:
    return await Etcd.open(address, "/headworks")


async def _zookeeper(address: Address) -> Engine:
    return await Zookeeper.open(address, ZookeeperOptions(folder="/headworks"))


# By URL scheme: the function that opens the engine, and the package extra that provides its driver.
ENGINES: dict[str, tuple[Callable[[Address], Awaitable[Engine]], str]] = {
    "etcd": (_etcd, ""),
    "postgresql": (_postgresql, "postgresql"),
    "postgres": (_postgresql, "postgresql"),
    "zookeeper": (_zookeeper, "zookeeper"),
}


async def open_cluster(address: str, prefix: str, with_secrets: Callable[[str], str] = str) -> Store:
    """Open a store that keeps all keys under `prefix`, so that several platforms can share an address.

    `with_secrets` expands secret references in the address.
    """
    scheme, separator, _ = address.partition("://")
    if not separator or scheme not in ENGINES:
        description = f"{scheme}://…" if separator else "an address without a scheme"  # the rest may hold a password
        hint = f"allowed: {', '.join(f'{known}://…' for known in ENGINES)}"
        raise Refused(f"cannot use {description} for the cluster store", hint=hint)
    open_engine, extra = ENGINES[scheme]
    try:
        engine = await open_engine(lambda: with_secrets(address))
    except ImportError as error:
        raise _missing_package(scheme, extra, error) from error
    return Store(PrefixedEngine(engine, prefix, owner=True))


def _missing_package(scheme: str, extra: str, error: ImportError) -> Refused:
    package = (error.name or extra).partition(".")[0]
    message = f"cannot use {scheme}: the package {package} is not installed"
    return Refused(message, hint=installer.install_command(extra), code="missing_package")
