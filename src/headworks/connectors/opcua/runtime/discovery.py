"""Lists the variables of an OPC UA server for `hw init --from`. Read next: `browsing.py`."""

from collections.abc import Sequence
from itertools import batched

from asyncua import ua
from asyncua.common.node import Node
from asyncua.ua.object_ids import ObjectIds
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundDevice, FoundPoint
from headworks.connectors.opcua.runtime.browsing import node_id_text, unlisted_warning, walk
from headworks.connectors.opcua.runtime.session import OpcUaSession, concerns_session, connected
from headworks.errors import Refused
from headworks.foundation.sizes import first_few
from headworks.native import event_loop

NODES_PER_POINT = 4  # folders and objects count against the limit of a walk
PATHS_PER_REQUEST = 50
_NEVER_READABLE = ("BadNotReadable", "BadUserAccessDenied", "BadDataTypeIdUnknown", "BadNodeIdUnknown")


def discover(request: DiscoveryRequest) -> Discovery:
    """See `connector_api/discovery.py`."""
    if "subtree" in request.address.options:
        raise Refused("cannot list the variables with the option `subtree`", hint="write `browse=NODE_ID` instead")
    return event_loop.run(_discover(request))


async def _discover(request: DiscoveryRequest) -> Discovery:
    async with connected(request.address) as session:
        tree = await walk(session, "browse", NODES_PER_POINT * request.points_max, with_properties=False)
        names = {node: ".".join(path) for node, path in list(tree.variables.items())[: request.points_max]}
        readings = dict(zip(names, await session.read(list(names)), strict=True))
        readable = [node for node in names if readings[node].status not in _NEVER_READABLE]
        units = await _units(session, readable)
        namespaces = await session.client.get_namespace_array()
    points = [
        FoundPoint(names[node], {"node": node_id_text(node, namespaces), "unit": units.get(node, "")})
        for node in readable
    ]
    warnings = [unlisted_warning(tree.unlisted)] if tree.unlisted else []
    if skipped := [f"{names[node]} ({it.status})" for node, it in readings.items() if it.status in _NEVER_READABLE]:
        warnings.append(f"skipped variables that cannot be read: {first_few(skipped)}")
    if tree.is_truncated or len(names) < len(tree.variables):
        warnings.append(f"only the nearest {len(names):,} variables are listed; start lower with `?browse=NODE_ID`")
    return Discovery([FoundDevice(points)], warnings)


async def _units(session: OpcUaSession, variables: Sequence[Node]) -> dict[Node, str]:
    """The property `EngineeringUnits` of analog items. A server that refuses the requests has no units."""
    units = dict[Node, str]()
    try:
        for batch in batched(variables, PATHS_PER_REQUEST):
            units |= await _read_units(session, batch)
    except UaStatusCodeError as error:
        if concerns_session(error):
            raise
    return units


async def _read_units(session: OpcUaSession, variables: Sequence[Node]) -> dict[Node, str]:
    client = session.client
    results = await client.uaclient.translate_browsepaths_to_nodeids(list(map(_path_to_unit, variables)))
    properties = {
        variable: node
        for variable, result in zip(variables, results, strict=True)
        if result.StatusCode.is_good() and result.Targets and (node := session.node_at(result.Targets[0].TargetId))
    }
    values = await session.limits.read.send(list(properties.values()), client.read_attributes)
    units = {}
    for variable, data in zip(properties, values, strict=True):
        if isinstance(data, ua.DataValue) and data.Value and isinstance(data.Value.Value, ua.EUInformation):
            units[variable] = data.Value.Value.DisplayName.Text or ""
    return units


def _path_to_unit(variable: Node) -> ua.BrowsePath:
    step = ua.RelativePathElement(
        ReferenceTypeId=ua.NodeId(ObjectIds.HasProperty),
        IsInverse=False,
        TargetName=ua.QualifiedName("EngineeringUnits", 0),
    )
    return ua.BrowsePath(variable.nodeid, ua.RelativePath([step]))
