"""Stand-ins for Docker Hub's busybox, alpine and hello-world, made of the machine's BusyBox."""

import gzip
import hashlib
import json
import subprocess
from pathlib import Path

IMAGE = "busybox:latest"
COMMANDS = {
    IMAGE: ["sh"],
    "alpine:latest": ["/bin/sh"],
    "alpine:3.10": ["/bin/sh"],
    "hello-world:latest": ["echo", "Hello from Docker!"],
}
CREATED = "2024-01-01T00:00:00Z"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
USERS = b"""root:x:0:0:root:/root:/bin/sh
postgres:x:70:70::/var/lib/postgresql:/bin/sh
nobody:x:65534:65534:nobody:/home:/bin/false
"""
GROUPS = b"root:x:0:\nwheel:x:10:root\npostgres:x:70:\nusers:x:100:postgres\nnobody:x:65534:\n"


def layer_of(name: str) -> bytes:
    from sextant._shared.images.oci.layout import FileEntry, write_layer

    applets = subprocess.check_output(["/bin/busybox", "--list"], text=True).split()
    folders = ("bin", "dev", "etc", "home", "mnt", "opt", "root", "run", "usr", "var", "var/opt")
    entries = {folder: FileEntry(mode=0o755, is_directory=True) for folder in folders}
    entries |= {f"bin/{applet}": FileEntry(mode=0o777, link="busybox") for applet in applets}
    entries |= {
        "bin/busybox": FileEntry(Path("/bin/busybox").read_bytes(), 0o755),
        "etc/group": FileEntry(GROUPS),
        "etc/passwd": FileEntry(USERS),
        "opt/name": FileEntry(name.encode()),
        "tmp": FileEntry(mode=0o1777, is_directory=True),
        "var/run": FileEntry(mode=0o777, link="/run"),
    }
    return write_layer(entries)


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def write(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def store_image(storage: Path, name: str, layer: bytes, command: list[str]) -> str:
    """Store an image of Docker Hub with one layer, and return its digest."""
    from sextant._shared.images.oci.platform import host_platform

    repository, tag = name.split(":")
    links = storage / "repositories" / (repository if "/" in repository else f"library/{repository}")

    def store(kind: str, content: bytes, folder: str = "_layers") -> dict:
        digest = digest_of(content)
        digits = digest.removeprefix("sha256:")
        write(storage / "blobs/sha256" / digits[:2] / digits / "data", content)
        write(links / folder / "sha256" / digits / "link", digest.encode())
        return {"mediaType": f"application/vnd.docker.{kind}", "size": len(content), "digest": digest}

    config = {
        "architecture": host_platform().architecture,
        "os": "linux",
        "created": CREATED,
        "config": {"Env": [PATH], "Cmd": command},
        "history": [{"created": CREATED, "created_by": "ADD rootfs.tar /"}],
        "rootfs": {"type": "layers", "diff_ids": [digest_of(layer)]},
    }
    manifest = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "config": store("container.image.v1+json", json.dumps(config).encode()),
        "layers": [store("image.rootfs.diff.tar.gzip", gzip.compress(layer, 1, mtime=0))],
    }
    stored = store("distribution.manifest.v2+json", json.dumps(manifest).encode(), "_manifests/revisions")
    write(links / "_manifests/tags" / tag / "current/link", stored["digest"].encode())
    return stored["digest"]


def fill_registry(root: Path) -> None:
    """Write the images as docker-registry's file system driver stores them, which is much quicker than pushing."""
    for name, command in COMMANDS.items():
        store_image(root / "docker/registry/v2", name, layer_of(name), command)
