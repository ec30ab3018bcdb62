"""The volume list of a cluster."""

from headworks.system.api.deployment.volumes import VolumeList, VolumeShape


def test_a_hint_for_a_remote_volume_names_its_node():
    hint = "run `hw volume rm shop/db`"
    response = VolumeList([VolumeShape("shop/db", "filesystem", "orphan", "is unused", hint, "/srv/db", None)])
    merged = VolumeList.joined({"main": response, "edge": response}, "main", {})
    assert [row.hint for row in merged.volumes] == [hint, f"on node edge, {hint}"]
