"""Stages follow the members of a replicated service without a new release."""

import pytest

from headworks.config.building.stages import with_wiring
from headworks.core.releases.deployed_apps import with_deployed
from headworks.model.recipes.provisions import REPLICATED, Binding, Client, Provision
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import State

URL = "postgresql://app_<username>:<password>@{}/app_<namespace>?"
PRIMARY = "target_session_attrs=read-write&"
CURRENT = URL.format("127.0.0.1:5433,127.0.0.1:5435") + PRIMARY
UNRELATED = "postgresql://ann@127.0.0.1:5432/app_shop?table=rows"


def stages(url: str) -> dict[str, UnitSpec]:
    def unit(name: str, source: str, *targets: str) -> UnitSpec:
        client = Client("main/db", f"shop/{name}", "shop")
        lookups = {"prices": client.fill(f"{url}table=prices")}
        stage = StageSpec(client.fill(source), tuple(map(client.fill, targets)), lookups=lookups)
        return UnitSpec("shop", name, "service", (), "/", stage=stage, bindings=(Binding(client, None, REPLICATED),))

    units = {
        "shop/read": unit("read", f"{url}table=orders&by=id", "raw"),
        "shop/clean": unit("clean", "raw", "good"),
        "shop/save": unit("save", "good", f"{url}table=rows", UNRELATED),
    }
    return units | with_wiring(units)


@pytest.mark.parametrize(
    "former",
    [URL.format("127.0.0.1:5432,127.0.0.1:5433") + PRIMARY, URL.format("127.0.0.1:5431"), CURRENT],
    ids=["replaced", "converted", "unchanged"],
)
def test_stages_equal_those_of_a_new_release(former: str) -> None:
    provision = Provision("postgresql", address=CURRENT.removesuffix("&"), node=REPLICATED)
    replicas = {"main/db": UnitSpec("main", "db", "service", (), "/", provides=provision, replica_of="db")}
    merged = with_deployed(State(), PlatformSpec("plant", stages(former)), replicas=replicas)
    assert merged.units == stages(CURRENT) | replicas
