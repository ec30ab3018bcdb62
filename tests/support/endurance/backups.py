"""The operations on the off-site repository. The operator stores one recovery kit, and recovers with nothing else."""

import shutil
from random import Random

from support.endurance.world import World
from support.restic_repository import password_of, weaken_key
from support.waiting import wait_for

KEY = "backup.admin.password"


def back_up(world: World, node: str) -> None:
    is_first = not any(world.settings.repository.glob("*/config"))
    wait_for(lambda: world.hw(node, "backup").code == 0, "a complete backup of the running platform")
    if is_first:
        _weaken_new_key(world, node)
    if not world.settings.kit.exists():
        store_kit(world, node)


def _weaken_new_key(world: World, node: str) -> None:
    """Otherwise key derivation takes most of the time of each backup and restore."""
    (config,) = world.settings.repository.glob("*/config")
    weaken_key(config.parent, password_of(world.machines[node].home))


def store_kit(world: World, node: str) -> None:
    world.settings.kit.write_text(world.hw(node, "backup", "--kit").good().out)


def rotate_key(world: World, random: Random, node: str) -> None:
    back_up(world, node)
    world.hw(node, "secret", "rotate", KEY).good()
    store_kit(world, node)
    _weaken_new_key(world, node)
    if random.random() < 0.5:
        world.hw(node, "backup", "--revoke").good()


def damage_repository(world: World, random: Random, node: str) -> None:
    """Lose a file that later backups would build on. The final recovery shows whether they did."""
    back_up(world, node)
    pack = max(world.settings.repository.glob("*/data/*/*"), key=lambda path: path.stat().st_size)
    world.trace(f"  delete {pack.name} from the repository")
    pack.unlink()
    back_up(world, node)


def lose_machine(world: World, random: Random, node: str) -> None:
    """Recover the server with the stored kit. The lost machine's disk is kept.

    The last backup is of the crashed machine, so the checker need not excuse the records since an earlier one.
    """
    box = world.machines[node]
    back_up(world, node)
    box.power_cycle(journal=random.random() < 0.5)
    box.clock.synchronize()
    world.hw(node, "backup").good()
    shutil.rmtree(world.settings.lost_home, ignore_errors=True)
    box.run("mv", box.home, world.settings.lost_home).good()
    box.run("rm", "-r", *box.folder.iterdir()).good()
    world.hw(node, "restore", str(world.settings.kit), "--no-start").good()
    world.hw(node, "up", "-d").good()


def lose_machine_for_a_while(world: World, random: Random, node: str) -> None:
    """The lost machine returns after its replacement has taken over. Its units stay off, since they share ports."""
    lose_machine(world, random, node)
    owners = wait_for(lambda: world.hw(node, "backup", "--force", "--json").good(), "the takeover").json["snapshot"]
    returned = world.machines[node].hw("--home", str(world.settings.lost_home), "backup")
    assert returned.code and "taken over" in returned.err, returned
    assert world.hw(node, "backup", "--drill", "--json").good().json["snapshot"] == owners
