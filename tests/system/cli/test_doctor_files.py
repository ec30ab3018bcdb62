"""`hw doctor` on the damaged home of a stopped platform. Each test is named after its check."""

import errno
import json
import os
import platform
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import google_crc32c
import pytest

from headworks.model.specs import Publish
from headworks.nodes.published import Ports, configuration
from headworks.operations.doctor.catalog import all_checks
from headworks.streams import address
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support import older_kernel
from support.certificates import self_signed
from support.cli import Site, site, troubles
from support.nodes import Authority


@pytest.fixture(scope="module")
def stopped() -> Iterator[Path]:
    """The home of a platform that ran and was taken down."""
    with site() as here:
        here.up()
        here.hw("down").good()
        yield here.home


@pytest.fixture
def here(stopped: Path) -> Iterator[Site]:
    """A copy of that home, to be broken."""
    with site() as test_site:
        shutil.copytree(stopped, test_site.home, symlinks=True, ignore=_sockets)
        yield test_site


def _sockets(folder: str, names: list[str]) -> list[str]:
    return [name for name in names if Path(folder, name).is_socket() or Path(folder, name).is_fifo()]


def settings_of(here: Site) -> tuple[Path, dict[str, dict[str, list[str]]]]:
    file = here.home / "runtime/boot/settings.json"
    return file, json.loads(file.read_text())


def test_every_check_has_a_test_that_causes_its_fault() -> None:
    text = "".join(file.read_text() for file in Path(__file__).parent.glob("test_doctor_*.py"))
    text += (Path(__file__).parents[1] / "cluster/test_hosted_store.py").read_text()
    checks = all_checks()
    assert len(checks) >= 25
    assert [name for name in checks if f"def test_doctor_checks_{name.replace('-', '_')}(" not in text] == []


def test_a_healthy_home_has_no_findings(here: Site) -> None:
    of_the_machine = {"disk-space", "disk-files", "disk-holes", "open-files", "processes-allowed", "language"}
    checks = here.hw("doctor", "--json").json["checks"]
    assert [check for check in checks if check["troubles"] and check["name"] not in of_the_machine] == []


def test_before_the_first_platform_the_machine_is_examined() -> None:
    with site() as here:
        done = here.hw("doctor", "--json")
        assert "no platform exists yet" in done.err
        assert {"time-zones", "packages"} < {check["name"] for check in done.json["checks"]}
        assert not here.home.exists()


def test_doctor_checks_home_owner(here: Site) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can give a folder away")
    os.chown(here.home, 65534, 65534)
    assert "is owned by uid 65534" in troubles(here, "home-owner")[0]


def test_doctor_checks_home_modes(here: Site) -> None:
    (here.home / "runtime/data").chmod(0o777)
    assert "runtime/data" in troubles(here, "home-modes")[0]


def test_doctor_checks_secret_modes(here: Site) -> None:
    secret = here.home / "secrets/password"
    secret.parent.mkdir(exist_ok=True)
    secret.write_text("x")
    secret.chmod(0o644)
    assert "password" in troubles(here, "secret-modes")[0]


def test_doctor_checks_certificates(here: Site) -> None:
    authority = Authority()
    node = authority.node(here.root / "node", "first")
    file, settings = here.home / "secrets/shop.example.com.pem", here.home / "runtime/nginx/nginx.conf"
    for path in (file, settings):
        path.parent.mkdir(exist_ok=True)
    settings.write_text(configuration(Ports(node, {"web": Publish(80, file.stem)}, frozenset(), {}, {})))
    findings = []
    for days in (30, 10, -2):
        file.write_text(self_signed(file.stem, -60, days))
        findings.append("".join(troubles(here, "certificates")))
    file.unlink()
    assert (
        findings[0] == "" and "shop.example.com expires in" in findings[1] and "shop.example.com expired" in findings[2]
    )


def on_small_disk(here: Site, check: str, options: str, script: str = ":") -> list[str]:
    """Return the findings for a home on a small disk that only this command can see."""
    space = ("unshare", "-m") if os.geteuid() == 0 else ("unshare", "-rm")
    mount = f'mount -t tmpfs -o {options} tmpfs "$HEADWORKS_HOME" || exit 99'
    if subprocess.run([*space, "sh", "-c", mount], env=here.environment(), capture_output=True, check=False).returncode:
        pytest.skip("this machine does not let us mount a small disk")
    return troubles(here, check, before=(*space, "sh", "-c", f'{mount}; {script}; exec "$0" "$@"'))


def test_doctor_checks_home_writable(here: Site) -> None:
    full = 'head -c 1000000 /dev/zero > "$HEADWORKS_HOME/full" 2>/dev/null'
    assert "no space left" in on_small_disk(here, "home-writable", "size=64k", full)[0]


def test_doctor_checks_disk_space(here: Site) -> None:
    assert "of disk space is free" in on_small_disk(here, "disk-space", "size=1m")[0]


def test_doctor_checks_disk_files(here: Site) -> None:
    assert "inodes are free" in on_small_disk(here, "disk-files", "size=1m,nr_inodes=50")[0]


def test_doctor_checks_disk_holes(here: Site) -> None:
    fallocate = {"x86_64": "285", "aarch64": "47"}[platform.machine()]
    lacking = (sys.executable, older_kernel.__file__, str(errno.EOPNOTSUPP), fallocate)
    assert "does not support hole punching" in troubles(here, "disk-holes", before=lacking)[0]


def test_doctor_checks_path_length(here: Site) -> None:
    long = here.root / ("deep/" * 25)
    long.mkdir(parents=True)
    assert "is too long, so units cannot connect" in troubles(here, "path-length", env={"HEADWORKS_HOME": str(long)})[0]


def test_doctor_checks_settings(here: Site) -> None:
    settings_of(here)[0].write_text('{"interp')
    assert "cannot read" in troubles(here, "settings")[0]


def test_doctor_checks_interpreter(here: Site) -> None:
    file, settings = settings_of(here)
    gone = here.root / "python"
    gone.symlink_to(sys.executable)
    file.write_text(json.dumps({**settings, "interpreter": str(gone)}))
    assert troubles(here, "interpreter") == []
    gone.unlink()
    assert str(gone) in troubles(here, "interpreter")[0]


def test_doctor_checks_environment(here: Site) -> None:
    file, settings = settings_of(here)
    settings["system"]["argv"][0] = str(here.root / "venv/bin/python")
    file.write_text(json.dumps(settings))
    assert "venv/bin/python" in troubles(here, "environment")[0]


def test_doctor_checks_boot_copy(here: Site) -> None:
    (here.home / "runtime/boot/modules/hwboot/spawn.py").unlink()
    assert "spawn.py" in troubles(here, "boot-copy")[0]


def test_doctor_checks_store(here: Site) -> None:
    file = here.home / "runtime/data/store.sqlite"
    with file.open("r+b") as opened:
        opened.seek(4096)
        opened.write(b"\xff" * (file.stat().st_size - 4096))
    assert "corrupt" in troubles(here, "store")[0]


def test_doctor_checks_broker_address(here: Site) -> None:
    known = address.choose(here.home)
    address.secure(here.home, known)
    assert troubles(here, "broker-address") == []
    address.path_of(here.home).write_text("{")
    address.secure(here.home, known)
    assert "repaired from its copy" in "".join(troubles(here, "broker-address"))
    for file in (address.path_of(here.home), address.copy_of(here.home)):
        file.write_text("{")
    assert "cannot read the address" in "".join(troubles(here, "broker-address"))


def test_doctor_checks_journals(here: Site) -> None:
    segment = min((here.home / "runtime/system/data").glob("*.log"))
    data = bytearray(segment.read_bytes())
    data[len(data) // 3] ^= 1
    segment.write_bytes(data)
    assert segment.name in troubles(here, "journals")[0]


def test_doctor_checks_records(here: Site) -> None:
    """The corruption is in an old segment, which the broker does not check at startup."""
    with Log.open(here.home) as log:
        log.create("t", configs={"segment.bytes": "1024"})
        for number in range(30):
            log.partition("t").write([Record(b"k", b"%d" % number * 50)], now_ms=1)
    assert troubles(here, "records") == []
    assert "of topic data" in here.hw("doctor", "records").good().out
    segment = sorted((here.home / "data/t-0").glob("*.log"))[1]
    data = bytearray(segment.read_bytes())
    data[len(data) // 2] ^= 1
    segment.write_bytes(data)
    (finding,) = troubles(here, "records")
    assert str(segment) in finding and "at byte " in finding


def test_doctor_checks_clock(here: Site) -> None:
    tomorrow = time.time() + 86400
    os.utime(here.home / "runtime/data/store.sqlite", (tomorrow, tomorrow))
    assert "set back" in troubles(here, "clock")[0]


def test_doctor_checks_open_files(here: Site) -> None:
    assert "open file limit is only 256" in troubles(here, "open-files", before=("prlimit", "--nofile=256:256"))[0]


def test_doctor_checks_processes_allowed(here: Site) -> None:
    if os.geteuid() != 0:
        pytest.skip("for other users the limit would keep this command itself from starting")
    assert "process limit is only 500" in troubles(here, "processes-allowed", before=("prlimit", "--nproc=500:500"))[0]


def test_doctor_checks_file_size(here: Site) -> None:
    findings = troubles(here, "file-size", before=("prlimit", "--fsize=1048576"))
    assert findings
    assert "ulimit -f" in findings[0]


def test_doctor_checks_time_zones(here: Site) -> None:
    empty = here.root / "modules/tzdata"
    empty.mkdir(parents=True)
    (empty / "__init__.py").touch()
    env = {"PYTHONTZPATH": "", "PYTHONPATH": str(empty.parent)}
    assert "time zone database is missing" in troubles(here, "time-zones", env=env)[0]


def test_doctor_checks_language(here: Site) -> None:
    assert "xx_YY.UTF-8" in troubles(here, "language", env={"LC_ALL": "xx_YY.UTF-8"})[0]


def test_doctor_checks_temporary_folder(here: Site) -> None:
    assert "/nowhere" in troubles(here, "temporary-folder", env={"TMPDIR": "/nowhere"})[0]


def test_doctor_checks_packages(here: Site) -> None:
    broken = here.root / "modules/uvicorn"
    broken.mkdir(parents=True)
    (broken / "__init__.py").write_text("raise ImportError('half of it is missing')")
    assert "half of it is missing" in troubles(here, "packages", env={"PYTHONPATH": str(broken.parent)})[0]


def test_an_incompatible_uvicorn_is_reported(here: Site) -> None:
    newer = here.root / "newer/uvicorn"
    newer.mkdir(parents=True)
    (newer / "__init__.py").touch()
    findings = troubles(here, "packages", env={"PYTHONPATH": str(newer.parent)})
    assert [text.split(":")[0] for text in findings] == [
        "cannot import uvicorn.protocols.http.h11_impl",
        "cannot import uvicorn.protocols.websockets.websockets_sansio_impl",
    ]


def test_doctor_checks_checksums(here: Site) -> None:
    """As pip installs it where there is neither a wheel nor a compiler."""
    installed = Path(google_crc32c.__file__).parent
    shutil.copytree(installed, here.root / "slow/google_crc32c", ignore=shutil.ignore_patterns("*.so", "__pycache__"))
    (finding,) = troubles(here, "checksums", env={"PYTHONPATH": str(here.root / "slow")})
    assert "without its C extension" in finding
    assert troubles(here, "checksums") == []


def test_doctor_checks_boot_left(here: Site) -> None:
    (here.home / "runtime/boot/pid").write_text("1 1 00000000-0000-0000-0000-000000000000\n")
    assert "was killed" in troubles(here, "boot-left")[0]
