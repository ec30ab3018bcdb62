"""Sized volumes of an unprivileged platform: online growth, LVM, and attachment at boot."""

import pytest

from support.vm import Vm, VmPlatform, eventually

POOL = "/var/lib/hw-test-volumes"
GROUP = "hwtest"
# The machine has one disk, so this unit provides the volume group's physical volume.
DISK_UNIT = f"""
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/sbin/losetup --find --nooverlap {POOL}/disk
ExecStart=-/sbin/vgchange --activate y {GROUP}
[Install]
WantedBy=multi-user.target
"""
CLEANUP = f"""
[ -d {POOL} ] || exit 0
for mount in {POOL}/*/*/mount; do umount $mount || :; done
vgremove --force {GROUP} || :
for image in {POOL}/disk {POOL}/*/*/image; do losetup -nO NAME -j $image | xargs -r losetup -d; done
cd /etc/systemd/system
for unit in $(grep -ls {POOL} *.service); do systemctl stop $unit; rm -f $unit multi-user.target.wants/$unit; done
rm -rf --one-file-system {POOL}
"""
# Each unit appends to its volume on SIGHUP, and exits if that fails.
UNITS = """
volumes: {image: {size: SIZE}, logical: {size: SIZE}, raw: {size: SIZE, kind: block}}
classes:
  writer:
    command: [sh, -c, "trap 'head -c 1M /dev/zero >> log || exit 9' HUP; sleep infinity & while :; do wait; done"]
    restart: {backoff_max: 20s}
services:
  image: {class: writer, directory: "${volume:image}"}
  logical: {class: writer, directory: "${volume:logical}"}
  raw: {class: writer, env: {DEVICE: "${volume:raw}"}}
"""
NAMES = ("image", "logical", "raw")


def path(platform: VmPlatform, name: str) -> str:
    return f"{platform.home}/volumes/main/{name}.volume"


@pytest.fixture(scope="module")
def platform(vm: Vm) -> VmPlatform:
    vm.cleanups.callback(vm.run, CLEANUP)
    platform = vm.platform("volumes")
    vm.run(CLEANUP)
    vm.write("/etc/systemd/system/hw-test-disk.service", DISK_UNIT)
    vm.run(f"""
        mkdir {POOL}
        yes old data | head -c 110M > {POOL}/disk
        systemctl enable --no-reload hw-test-disk
        vgcreate {GROUP} $(losetup --find --show {POOL}/disk)
    """)
    platform.hw(f"volume apply --directory {POOL} image=20MiB")
    platform.up(UNITS.replace("SIZE", "20MiB"))
    platform.hw(f"volume apply --directory {POOL} --volume-group {GROUP}")
    vm.run(f"printf kept | {platform.as_user(f'tee {markers(platform)}')}; sync {markers(platform)}")
    check_content(platform)
    vm.after_reboot.append(lambda: check_content(platform))
    return platform


def markers(platform: VmPlatform) -> str:
    return f"{path(platform, 'image')}/marker {path(platform, 'logical')}/marker {path(platform, 'raw')}"


def check_content(platform: VmPlatform) -> None:
    for name in NAMES:
        platform.until(name, "ready")
    assert platform.vm.run(platform.as_user(f"head -qc4 {markers(platform)}")) == "kept" * 3


def pids(platform: VmPlatform) -> list[int]:
    return [platform.until(name, "ready")["pid"] for name in NAMES]


def test_a_full_volume_affects_only_its_own_unit(vm: Vm, platform: VmPlatform) -> None:
    before = pids(platform)
    assert "No space left" in vm.attempt(f"head -c 30M /dev/zero > {path(platform, 'image')}/filler").stderr
    vm.run(f"kill -HUP {before[0]} {before[1]}")
    eventually(lambda: platform.unit("image")["pid"] != before[0], "the write to fail")
    eventually(lambda: int(vm.run(f"stat -c %s {path(platform, 'logical')}/log")) == 1 << 20, "the neighbour's write")
    assert pids(platform)[1:] == before[1:]
    (group,) = (part for part in platform.get("/v1/health")["parts"] if part["id"] == "volumes")
    assert [part["name"] for part in group["parts"] if part["state"] != "ok"] == ["main/image"]


def test_volumes_grow_while_their_units_run(vm: Vm, platform: VmPlatform) -> None:
    before = pids(platform)
    platform.up(UNITS.replace("SIZE", "40MiB"))
    assert platform.hw(f"volume apply --directory {POOL}").count("grew") == 3
    for name in ("image", "logical"):
        vm.run(f"fallocate --length 17M {path(platform, name)}/more")
    assert pids(platform) == before
    vm.run(f"cmp --ignore-initial=4 --bytes={(40 << 20) - 4} {path(platform, 'raw')} /dev/zero")
    vm.attempt(f"fstrim {path(platform, 'image')}/")
    assert int(vm.run(f"stat -c %b {POOL}/*/main.image/image")) * 512 >= 40 << 20
    check_content(platform)


def test_the_systemd_units_attach_volumes_from_scratch(vm: Vm, platform: VmPlatform) -> None:
    vm.run(f"""
        systemctl stop {platform.service}
        umount {POOL}/*/*/mount
        losetup -nO NAME -j {POOL}/*/main.image/image | xargs losetup -d
        cd /etc/systemd/system/multi-user.target.wants
        systemctl start {platform.service} $(grep -l {POOL} hw-volume-*)
    """)
    check_content(platform)


def test_a_removed_logical_volume_leaves_nothing_behind(vm: Vm, platform: VmPlatform) -> None:
    leftovers = f"lvs {GROUP}; ls -R /etc/systemd/system; ls {POOL}/* {platform.home}/volumes/main"
    platform.hw(f"volume apply --directory {POOL} --volume-group {GROUP} spare=16MB")
    assert "main.spare" in vm.run(leftovers)
    platform.hw(f"volume rm --directory {POOL} spare --yes")
    assert "spare" not in vm.run(leftovers)
