"""Pulls the images of a configuration or release before it takes effect."""

from collections.abc import Callable, Iterable

from headworks.config.outbound import outbound_variables
from headworks.errors import Refused
from headworks.home import Layout
from headworks.host.containers import network
from headworks.host.containers.images import ImageStore, StoredImage
from headworks.host.containers.pins import images_of
from headworks.host.containers.podman import require_tools
from headworks.host.containers.support import require_machine
from headworks.model.cluster.placement import may_move
from headworks.model.specs import UnitSpec
from headworks.model.supervision.containers import VOLUMES_SUFFIX


def pull_images(home: str, units: Iterable[UnitSpec], progress: Callable[[str], None]) -> None:
    """Pull the images of the units that this machine can run, and check the units against them."""
    local = [unit for unit in units if unit.container is not None and _can_run(unit)]
    if local:
        store = ImageStore(home, outbound_variables)
        store.ensure(images_of(local), progress)
        for unit in local:
            assert unit.container is not None
            image = store.find(unit.container.image)
            assert image is not None
            check_unit(unit, image, progress)


def _can_run(unit: UnitSpec) -> bool:
    """Raises Refused unless the unit can be placed on another node instead."""
    try:
        require_machine()
        require_tools(*network.TOOLS if unit.container and unit.container.port else ())
    except Refused as error:
        if unit.node is None:
            raise _container_error(unit, error) from None
        return False
    return True


def check_unit(unit: UnitSpec, image: StoredImage, warn: Callable[[str], None]) -> None:
    """Check a unit against the user and the volumes of its image. Raises Refused."""
    assert unit.container is not None
    try:
        image.user_options(unit.container.user)
    except Refused as error:
        raise _container_error(unit, error) from None
    for path in image.unmounted_volumes(unit.container.mounts):
        if may_move(unit.node) and not unit.volumes:
            warn(f"warning: {unit.name} may move to another node without its data in {path!r}; name one node")
        if not unit.standby_name:
            warn(f"the volume {path!r} of {unit.name} is kept in {Layout.VOLUMES}/{unit.full_name}{VOLUMES_SUFFIX}")
            continue
        problem = f"its image stores data in {path!r}, which the temporary instance of an update would not share"
        hint = "add `data: true` to stop the old run first, or add the path to `mounts:`"
        if unit.container.port:
            raise _container_error(unit, Refused(problem, hint=hint))
        warn(f"warning: {unit.name}: {problem}; {hint}")


def _container_error(unit: UnitSpec, error: Refused) -> Refused:
    return Refused(f"cannot run {unit.full_name} in a container: {error.message}", hint=error.hint)
