"""A service with one copy: the verdict names its clients, `hw node rm` guards it, and its loss is a fault."""

import json

from support.edge_nodes import with_store
from support.machines import machines
from support.recipes import IDLE, QUICK, deploy
from support.waiting import wait_for

RECIPE = """
service: {command: [sleep, "86400"], ready: {exec: ["true"]}, data: {dump: ["true"], load: ["true"]}}
binding: {NOTES: "${username}"}
"""


def test_the_loss_of_a_bound_service_is_predicted_guarded_and_reported() -> None:
    with machines(*"abc") as (a, b, c):
        b.root.chmod(0o711)
        (b.folder / "notes").mkdir()
        (b.folder / "notes/recipe.yaml").write_text(RECIPE)
        b.up("services: {db: {use: ./notes}}")
        deploy(b, "shop", f"services: {{web: {{{IDLE}, {QUICK}, bind: [db], node: c}}}}").good()
        deploy(a, "blog", f"services: {{site: {{{IDLE}, {QUICK}, node: any}}}}").good()
        verdict = a.hw("status", "--json").json["fault_tolerance"]
        assert "app shop depends on db on b, web on c" in verdict["risks"]
        assert verdict["apps_at_risk"] == ["main", "shop"]

        assert "the only copy of db" in b.hw("node", "rm", "b").err
        wait_for(lambda: "single_copy" in json.loads(with_store(c, a, lambda store: store.get("/checkin/b")).value))
        b.hw("down").good()
        assert "the only copy of db" in a.hw("node", "rm", "b").err
        a.hw("node", "rm", "b", "--force").good()
        wait_for(lambda: "is bound to db, whose node b was removed" in " ".join(a.hw("status").out.split()))
        assert c.hw("status").code == 3
