"""An OPC UA server with two variables. Like a PLC that is still loading its program, it creates one of them late."""

import asyncio
import itertools
import math
import sys

from asyncua import Node, Server, ua

STEP_S = 0.5
LATE_STEPS = 16


async def serve(endpoint: str) -> None:
    server = Server()
    await server.init()
    server.set_endpoint(endpoint)
    server.set_security_policy([ua.SecurityPolicyType.NoSecurity])
    index = await server.register_namespace("urn:example:plant")

    async def add_variable(identifier: str, name: str, value: float) -> Node:
        node_id, variant = ua.NodeId(identifier, index), ua.Variant.from_python(value)
        return await server.nodes.objects.add_variable_with_id(node_id, ua.QualifiedName(name), variant)

    level = await add_variable("Tank.Level", "Level", 2.0)
    async with server:
        for step in itertools.count():
            await level.write_value(round(2 + math.sin(step / 20), 3))
            if step == LATE_STEPS:
                strokes = await add_variable("Pump.Strokes", "Strokes", 0)
            if step > LATE_STEPS:
                await strokes.write_value(step - LATE_STEPS)
            await asyncio.sleep(STEP_S)


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1]))
