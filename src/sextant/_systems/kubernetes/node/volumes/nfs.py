"""``nfs`` volumes, mounted in each pod's directory by the machine's mount.nfs. Upstream counterpart: pkg/volume/nfs.

While a server is away, whoever touches its mount point waits, and a thread cannot be interrupted. So mounts are looked
up in the mount table, and touched by programs that can be killed. A container starts once its server has answered.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program, run_program
from sextant._systems.kubernetes.node.volumes.mounter import MountError
from sextant._systems.kubernetes.node.volumes.subpath import mounts_below

_MOUNT_SECONDS = 60.0
_ANSWER_SECONDS = 10.0
_OPTIONS_ANNOTATION = "volume.beta.kubernetes.io/mount-options"


def mount_options(persistent: JSONMapping) -> list[str]:
    """Return a PersistentVolume's mount options. As in the kubelet, the older annotation wins."""
    if annotation := (persistent["metadata"].get("annotations") or {}).get(_OPTIONS_ANNOTATION):
        return [option.strip() for option in annotation.split(",")]
    return list(persistent["spec"].get("mountOptions") or ())


async def mount(source: JSONMapping, directory: Path, options: Sequence[str]) -> None:
    """Mount the NFSVolumeSource ``source``, or check that its server still answers. Raises ``OSError``."""
    if await asyncio.to_thread(_is_mounted, directory):
        await usage(directory)
        return
    if is_in_user_namespace():
        raise MountError("nfs volumes need a node that runs as root")
    if not find_program("mount.nfs"):
        raise MountError(f"mount.nfs is not installed on the node ({install_hint('nfs-common')})")
    # With "bg", mount.nfs would report success at once, and the pod would write to the node's disk.
    options = [*options, "fg", *(["ro"] if source.get("readOnly") else [])]
    await asyncio.to_thread(directory.mkdir, parents=True, exist_ok=True, mode=0o750)
    await _run(_MOUNT_SECONDS, "mount", "-t", "nfs", "-o", ",".join(options), "--", _export(source), str(directory))
    if not await asyncio.to_thread(_is_mounted, directory):
        raise MountError(f"mount has not mounted {_export(source)} with the options {','.join(options)}")


async def unmount_all(parent: Path) -> None:
    """Detach the volumes in ``parent``, even if their servers are away. Raises ``OSError``."""
    if not await asyncio.to_thread(parent.exists):
        return
    for point in await asyncio.to_thread(mounts_below, parent):
        await _run(_ANSWER_SECONDS, "umount", "--lazy", "--no-canonicalize", "--internal-only", point)


async def usage(directory: Path) -> JSONObject:
    """Ask the server for the usage of a mounted export, in the fields of the Summary API. Raises ``OSError``."""
    try:
        printed = await _run(_ANSWER_SECONDS, "stat", "-f", "-c", "%S %b %f %a %c %d", str(directory))
    except TimeoutError as error:
        raise MountError(f"the NFS server has not answered within {_ANSWER_SECONDS:g} s") from error
    block_size, blocks, free_blocks, available_blocks, inodes, free_inodes = map(int, printed.split())
    return {
        "capacityBytes": blocks * block_size,
        "availableBytes": available_blocks * block_size,
        "usedBytes": (blocks - free_blocks) * block_size,
        "inodes": inodes,
        "inodesFree": free_inodes,
        "inodesUsed": inodes - free_inodes,
    }


def _export(source: JSONMapping) -> str:
    server = source["server"]
    if ":" in server and not server.startswith("["):
        server = f"[{server}]"
    return f"{server}:{source['path']}"


def _is_mounted(directory: Path) -> bool:
    return str(directory.parent.resolve() / directory.name) in mounts_below(directory.parent)


async def _run(seconds: float, *command: str) -> bytes:
    outcome = await run_program(*command, timeout_seconds=seconds, own_group=True)
    if outcome.code:
        raise MountError(outcome.err.decode(errors="replace").strip() or f"{command[0]}: exit code {outcome.code}")
    return outcome.out
