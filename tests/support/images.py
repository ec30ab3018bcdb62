"""Builds small OCI images around a static busybox, for a registry on the loopback interface."""

import gzip
import hashlib
import io
import json
import platform
import tarfile
from pathlib import Path
from typing import Any

APPLETS = ("sh", "cat", "httpd", "id", "sleep", "tail", "test", "touch", "chown", "chmod", "stat", "su", "wget")
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]


def registry_config(directory: object, port: int) -> str:
    storage = {"filesystem": {"rootdirectory": str(directory)}}
    return json.dumps(
        {"version": "0.1", "log": {"level": "error"}, "storage": storage, "http": {"addr": f"127.0.0.1:{port}"}}
    )


def push_command(layout: object, image: str) -> list[str]:
    return ["skopeo", "copy", "--quiet", "--all", "--dest-tls-verify=false", f"oci:{layout}", f"docker://{image}"]


def build_image(layout: Path, version: str, busybox: bytes = b"", **config: Any) -> str:
    """Write an OCI layout with a multi-architecture index, and return the digest of that index."""
    (layout / "blobs/sha256").mkdir(parents=True, exist_ok=True)

    def blob(kind: str, content: Any) -> dict[str, Any]:
        media_type = f"application/vnd.oci.image.{kind}"
        if not isinstance(content, bytes):
            content = json.dumps({"schemaVersion": 2, "mediaType": media_type, **content}).encode()
        digest = hashlib.sha256(content).hexdigest()
        (layout / "blobs/sha256" / digest).write_bytes(content)
        return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(content)}

    layer = _layer(
        {
            "bin/busybox": busybox,
            "www/index.html": version.encode(),
            "etc/passwd": b"root:x:0:0::/:\napp:x:472:473::/www:\n",
        }
    )
    system = {"architecture": ARCHITECTURE, "os": "linux"}
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    settings = json.dumps({**system, "config": config, "rootfs": rootfs, "history": [{"created_by": "test"}]}).encode()
    layers = [blob("layer.v1.tar+gzip", gzip.compress(layer, mtime=0))]
    manifest = blob("manifest.v1+json", {"config": blob("config.v1+json", settings), "layers": layers})
    index = blob("index.v1+json", {"manifests": [{**manifest, "platform": system}]})
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [index]}))
    (layout / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    return str(index["digest"])


def _layer(contents: dict[str, bytes]) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, content in contents.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
        for applet in APPLETS:
            entry = tarfile.TarInfo(f"bin/{applet}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(entry)
    return archive.getvalue()
