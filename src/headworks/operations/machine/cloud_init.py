"""Generates the user data of `hw node invite --cloud-init`.

User data is too small for Headworks itself, so it carries `nodes/bootstrap.py`, which downloads the setup files from
this node. Their checksum is computed here rather than by the platform: the new machine runs them as root.
"""

import hashlib
import json
import textwrap
from pathlib import Path
from typing import Any

from headworks.client import Answer, Client
from headworks.client.responses import InvitationShape
from headworks.errors import Refused
from headworks.home import Layout
from headworks.nodes import bootstrap, invitation
from headworks.nodes.identity import host_and_port, server_name
from headworks.nodes.setup_files import WHEELS_COMMAND, manifest, own_setup

USER_DATA = """\
#cloud-config
write_files:
  - path: /run/headworks-join/invitation.json
    permissions: "0600"
    content: |
      {invitation}
  - path: /run/headworks-join/bootstrap.py
    content: |
{script}
runcmd:
  # Append options for the new node, such as: --node edge-1 --label site=north
  - python3 -I /run/headworks-join/bootstrap.py /run/headworks-join/invitation.json
"""


def invite_with_user_data(client: Client, settings: dict[str, Any], setup: Path | None, timeout_s: float) -> Answer:
    """Create an invitation that also permits the download, and add `user_data` to the response."""
    if (setup := setup or own_setup()) is None:
        raise Refused(
            "cannot generate user data: this installation has no setup files for the new machine",
            hint=f"pass --setup DIRECTORY with boot.sh and the output of `{WHEELS_COMMAND}`; "
            "on a server set up by boot.sh, that is /opt/headworks",
        )
    digest = hashlib.sha256(manifest(setup)).hexdigest()
    response = client.fetch(
        InvitationShape, "POST", "/v1/nodes/invitations", {**settings, "setup": str(setup)}, timeout_s=timeout_s
    )
    invited = invitation.read(response["word"])
    parameters = {
        "join_token": invited.word,
        "token": invited.token.hex(),
        "addresses": [host_and_port(address) for address in invited.address.split()],
        "server_name": server_name(invited.node, invited.platform),
        "authority": Path(client.home, Layout.NODE_AUTHORITY).read_text(),
        "manifest_sha256": digest,
    }
    script = textwrap.indent(Path(bootstrap.__file__).read_text(), " " * 6)
    return {**response, "user_data": USER_DATA.format(invitation=json.dumps(parameters), script=script)}
