"""Resolves, pulls and removes images.

After a power cut, podman can list an image whose files are empty. An image therefore counts as present only if it has
a record, which is written after the image was verified and synced.
"""

import hashlib
import io
import os
import shutil
import tarfile
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.host.containers.pins import read_pins, release_images, write_pins
from headworks.host.containers.podman import Podman, run_tool, tool_environment
from headworks.model.supervision.containers import ImageReference
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file

AUTH_SECRET = "registry-auth"
PULL_TIMEOUT_S = 3600.0
RETENTION_S = 3600.0  # after the last request for an image; covers the time until its configuration is committed
_SCRATCH = "inspection"  # a container that is never started
_NETWORK_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR")
_PULL_HINT = f"check the image name and the network; a private registry requires the secret `{AUTH_SECRET}`"


class StoredImage(msgspec.Struct, frozen=True):
    """The record of a complete image."""

    id: str
    user: str  # the image's USER
    volumes: list[str]
    users: dict[str, tuple[int, int]]  # UID and GID, by name and by UID
    groups: dict[str, int]

    def unmounted_volumes(self, mounts: Collection[str]) -> list[str]:
        """The image's `VOLUME`s that no mount covers."""
        paths = sorted({os.path.normpath(f"/{path.lstrip('/')}") for path in self.volumes})
        return [path for path in paths if not any(map(Path(path).is_relative_to, mounts))]

    def user_options(self, user: str = "") -> list[str]:
        """Map the container's user to the platform's user, so that both own the mounted files. Raises Refused."""
        user = user or self.user or "0"
        name, _, group = user.partition(":")
        try:
            uid, gid = {"root": (0, 0), **self.users}.get(name) or (int(name), 0)
            if group:
                gid = self.groups[group] if group in self.groups else int(group)
        except ValueError:
            raise Refused(f"the image has no user `{user}`", hint="set `user:` to a UID or UID:GID") from None
        return [f"--user={uid}:{gid}", *([f"--userns=keep-id:uid={uid},gid={gid}"] if uid else [])]


class ImageStore:
    """The images of one home. Changes are serialized across processes.

    `outbound_variables` returns the proxy and CA variables for pulls, given the home and the inherited ones.
    """

    def __init__(
        self, home: str, outbound_variables: Callable[[str, dict[str, str]], dict[str, str]] = lambda *_: {}
    ) -> None:
        self._outbound_variables = outbound_variables
        self.podman = Podman(home)
        self._home, self._pins = home, Path(home, Layout.IMAGE_PINS)
        self._records = self.podman.directory / "images"

    def resolve(self, image: str) -> str:
        """Return the reference with its current digest, which covers all architectures of the image."""
        reference = ImageReference.parse(image)
        if reference.digest:
            return image
        argv = ["skopeo", "inspect", "--raw", *self._registry_options(reference), f"docker://{reference.canonical}"]
        with _wrap_pull_errors(image):
            # Without XDG_RUNTIME_DIR, skopeo looks for credentials in a directory that only root may read.
            env = tool_environment() | self._network_environment() | {"XDG_RUNTIME_DIR": str(self.podman.directory)}
            return f"{image}@sha256:{hashlib.sha256(run_tool(argv, env)).hexdigest()}"

    def find(self, image: str) -> StoredImage | None:
        """Return the record of an image without invoking podman. A tag stands for its pin."""
        return _read_record(self._record(image))

    def ensure(self, images: Iterable[str], progress: Callable[[str], None]) -> None:
        """Pull the missing images. Tags without a pin are pinned once all pulls have succeeded."""
        with self._locked():
            pins = read_pins(self._pins)
            for image in images:
                pinned = pins.get(image) or self.resolve(image)
                if pinned != image:
                    pins[image] = pinned
                if self.find(pinned) is None:
                    progress(f"pulling {pinned}")
                    with _wrap_pull_errors(image):
                        self._pull(pinned)
                os.utime(self._record(pinned))
            write_pins(self._pins, pins)

    def prune(self, used: Collection[str], retention_s: float = RETENTION_S) -> None:
        """Remove the images and pins that neither `used`, a release nor a container needs."""
        with self._locked():
            now = timeline_of(self._home).now()
            needed = set(map(self._record, {*used, *release_images(self._home)}))
            for record in self._records.glob("*.json"):
                if record not in needed and now.age_s(record.stat().st_mtime) >= retention_s:
                    files.remove_durably(record)
            pins = read_pins(self._pins)
            write_pins(self._pins, {tag: pinned for tag, pinned in pins.items() if tag in used or self.find(pinned)})
            self.podman.remove_containers([_SCRATCH])
            listed = self.podman.call("images", "--all", "--quiet", "--no-trunc").decode().replace("sha256:", "")
            if unused := set(listed.split()) - self._recorded_ids():
                busy = self.podman.call("ps", "--all", "--no-trunc", "--format={{.ImageID}}").decode()
                for image_id in unused.difference(busy.split()):
                    self._remove(image_id)

    def _recorded_ids(self) -> set[str]:
        return {image.id for path in self._records.glob("*.json") if (image := _read_record(path))}

    def _remove(self, image_id: str) -> None:
        """Podman requires `--force` for an image with several names."""
        self.podman.call("rmi", "--force", "--no-prune", image_id)

    def _pull(self, pinned: str) -> None:
        reference = ImageReference.parse(pinned)
        image_id = self._download(reference)
        try:
            if image_id not in self._recorded_ids():  # several digests can name one image
                self._verify(image_id)
        except Unavailable:  # the pull reused layers that a power cut has damaged
            self._remove(image_id)
            self._verify(self._download(reference))
        image = self._inspect(image_id)
        self._records.mkdir(exist_ok=True)
        files.sync_file_system(self.podman.directory)
        files.replace(self._record(pinned), msgspec.json.encode(image), durable=True)

    def _download(self, reference: ImageReference) -> str:
        return self._transfer("pull", "--quiet", *self._registry_options(reference), reference.canonical).split()[-1]

    def _verify(self, image_id: str) -> None:
        """An export compares every file with its recorded checksum."""
        self._transfer("save", "--quiet", f"--output={os.devnull}", image_id)

    def _transfer(self, *arguments: str) -> str:
        """Run a long command, with temporary files that do not outlast the next one."""
        temporary = self.podman.directory / "tmp"
        shutil.rmtree(temporary, ignore_errors=True)
        temporary.mkdir(exist_ok=True)
        env = self._network_environment() | {"TMPDIR": str(temporary)}
        return self.podman.call(*arguments, env=env, timeout_s=PULL_TIMEOUT_S).decode()

    def _inspect(self, image_id: str) -> StoredImage:
        config = msgspec.json.decode(self.podman.call("image", "inspect", image_id))[0]["Config"]
        create = (
            "create",
            "--replace",
            f"--name={_SCRATCH}",
            "--pull=never",
            "--network=host",
            "--image-volume=ignore",
        )
        try:
            self._transfer(*create, "--user=0", image_id, "unused")
            accounts = [row for row in self._table("passwd") if row[3].isdecimal()]
            users = {key: (int(row[2]), int(row[3])) for row in accounts for key in (row[0], row[2])}
            groups = {row[0]: int(row[2]) for row in self._table("group")}
            image = StoredImage(image_id, config.get("User", ""), list(config.get("Volumes") or ()), users, groups)
            if image.user:  # podman copies the image for each user mapping, which would delay the first start
                with suppress(Refused):
                    self._transfer(*create, *image.user_options(), image_id, "unused")
        finally:
            self.podman.remove_containers([_SCRATCH])
        return image

    def _table(self, name: str) -> list[list[str]]:
        """Read /etc/passwd or /etc/group, which an image need not have."""
        try:
            archive = self.podman.call("cp", f"{_SCRATCH}:/etc/{name}", "-")
        except Unavailable as error:
            if "no such file" in error.message:
                return []
            raise
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            content = tar.extractfile(tar.getmembers()[0])
            rows = [line.decode(errors="replace").split(":") for line in content or ()]
        return [row for row in rows if len(row) > 3 and row[2].isdecimal()]

    def _record(self, image: str) -> Path:
        pinned = image if "@" in image else read_pins(self._pins).get(image, "")
        return self._records / f"{pinned.partition('@sha256:')[2] or 'unpinned'}.json"

    def _network_environment(self) -> dict[str, str]:
        inherited = {name: value for name, value in os.environ.items() if name.upper() in _NETWORK_VARIABLES}
        return inherited | self._outbound_variables(self._home, inherited)

    def _registry_options(self, reference: ImageReference) -> list[str]:
        credentials = Path(self._home, Layout.SECRETS, AUTH_SECRET)
        options = [f"--authfile={credentials}"] if credentials.exists() else []
        return [*options, "--tls-verify=false"] if reference.is_loopback else options

    @contextmanager
    def _locked(self) -> Iterator[None]:
        self.podman.set_up()
        descriptor = open_descriptor(self.podman.directory, os.O_RDONLY)
        try:
            lock_file(descriptor)
            yield
        finally:
            os.close(descriptor)


def _read_record(path: Path) -> StoredImage | None:
    return read_json(path, StoredImage)


@contextmanager
def _wrap_pull_errors(image: str) -> Iterator[None]:
    try:
        yield
    except (Refused, Unavailable) as error:
        message = f"cannot pull {image}: {error.message}"
        raise type(error)(message, hint=error.hint or _PULL_HINT, code="pull_failed") from None
