"""A cluster of real nodes, each in its own home, connected over the loopback."""

from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager

from support.cli import SLEEPER, Site, site
from support.disks import mounted
from support.ports import free_port
from support.processes import end, end_subreaper, with_environment


@contextmanager
def machines(
    *names: str,
    alone: Callable[[Site], object] = lambda _: None,
    disk: str = "",
    line: Callable[[Site, int], int] | None = None,
    edges: Collection[str] = (),
) -> Iterator[list[Site]]:
    """A site for each node. The first has a platform.yaml and the cluster store, and runs `alone` before others join.

    `disk`: mount options for a small disk per home. `line`: maps a node's port to the port that other nodes use.
    """
    with ExitStack() as closing:
        sites = [closing.enter_context(site()) for _ in names]
        for machine in sites if disk else ():
            closing.enter_context(mounted(machine.home, disk))
            closing.callback(machine.hw, "down", "--force")
        sites[0].up(SLEEPER)
        alone(sites[0])
        invite = ("node", "invite", "--json")
        for name, machine in zip(names, sites, strict=True):
            port = free_port()
            node_options = ["--node", name, "--address", f"127.0.0.1:{line(machine, port) if line else port}"]
            node_options += ["--listen", f"127.0.0.1:{port}"] if line else []
            if machine is sites[0]:
                machine.hw(*invite, *node_options).good()
            else:
                role = ["--edge"] if name in edges else []
                machine.hw("node", "join", sites[0].hw(*invite, *role).good().json["word"], *node_options).good()
        yield sites


def power_off(machine: Site) -> None:
    """Kill all processes of a node, including its units."""
    end_subreaper(machine.pid("boot"))
    end(with_environment("HEADWORKS_HOME", str(machine.home)))
