"""The app of the manual installs its driver on an edge node."""

import re

from support.machines import machines
from support.scale_driver import DRIVER, PAGE, driver_wheel, scale
from support.tunnels import with_openssh
from support.waiting import wait_for

APP = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)[-1]


def test_a_deployment_and_a_rollback_change_the_driver():
    with with_openssh(), machines("main", "north", edges=["north"]) as (server, edge), scale() as port:
        server.hw("node", "label", "north", "scale=127.0.0.1").good()
        (directory := server.root / "scales").mkdir()
        (directory / "app.yaml").write_text(APP + "    upgrade: {healthy_for: 1s}\n")

        def reads(kg):
            return f'"kg":{kg},' in edge.hw("topic", "tail", "readings", "-n", "1", "--raw").out

        for sign in ("", "-"):
            driver_wheel(directory, DRIVER.replace("4001", str(port)).replace("int(value)", f"{sign}int(value)"))
            server.hw("deploy", str(directory)).good()
            wait_for(lambda sign=sign: reads(f"{sign}12.5"))
        server.hw("rollback", "scales").good()
        wait_for(lambda: reads(12.5))
