"""A cluster on the loopback whose nodes each have a front nginx."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from headworks.nodes import nginx as front
from headworks.nodes.identity import load
from support.cli import Site, site
from support.nginx import module, nginx, three_ports
from support.ports import free_port


@contextmanager
def behind_nginx(*names: str) -> Iterator[list[Site]]:
    """Running nodes, each behind its own front nginx."""
    with ExitStack() as closing:
        nodes = [closing.enter_context(site()) for _ in names]
        nodes[0].up()
        for name, node in zip(names, nodes, strict=True):
            port = free_port()
            options = "--node", name, "--address", f"127.0.0.1:{port}", "--listen", f"127.0.0.1:{three_ports()}"
            if node is nodes[0]:
                node.hw("node", "invite", *options).good()
            else:
                node.hw("node", "join", nodes[0].hw("node", "invite", "--json").good().json["word"], *options).good()
            folder = node.root / "front"
            folder.mkdir()
            settings = front.MachineSettings([f"127.0.0.1:{port}"], "", str(folder), module())
            closing.enter_context(nginx(folder, front.configuration(load(node.home), settings), port))
        yield nodes
