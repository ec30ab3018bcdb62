"""A real OPC UA server on the loopback interface, in a thread of the test."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

from asyncua import ua
from asyncua.sync import Server

NAMESPACE = "urn:example:plant"


@contextmanager
def opcua_server(port: int, configure: Callable[[Any], object] = lambda _: None) -> Iterator[Any]:
    """`NAMESPACE` has the index 2, unless `configure` registers others."""
    server: Any = Server()
    try:
        server.set_endpoint(f"opc.tcp://127.0.0.1:{port}")
        configure(server)
        server.register_namespace(NAMESPACE)
        server.start()
        yield server
    finally:
        server.stop()


def add_variable(parent: Any, node_id: str, name: str, value: object) -> Any:
    """Add a variable with a fixed id. A browse name may have a namespace, as in `2:Level`."""
    variant = value if isinstance(value, ua.Variant) else ua.Variant.from_python(value)
    return parent.add_variable_with_id(ua.NodeId.from_string(node_id), ua.QualifiedName.from_string(name), variant)


def add_folder(parent: Any, node_id: str, name: str) -> Any:
    """Add a folder with a fixed id."""
    return parent.add_folder_with_id(ua.NodeId.from_string(node_id), ua.QualifiedName.from_string(name))


def use_clock(server: Any, now: Callable[[], float]) -> None:
    """Report this time as the server's own. The server must have been configured with `disable_clock`."""
    server.aio_obj.set_attribute_value_callback(
        ua.NodeId(ua.ObjectIds.Server_ServerStatus_CurrentTime),
        lambda *_: ua.DataValue(ua.Variant.from_python(datetime.fromtimestamp(now(), UTC))),
    )
