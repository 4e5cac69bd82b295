"""Gives a new container of a rootless node its kept user. ``runtime.keep_id`` explains the model."""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
import orjson

from sextant._shared.cri import folder_users
from sextant._shared.cri.annotations import FOLDER_USERS, OWN_VOLUMES, OWNED_FILES, SHARED_MOUNTS
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InvalidArgumentError
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.keep_id import namespace, trees
from sextant._systems.containers.runtime.keep_id.ids import ROOT, KeptUser
from sextant._systems.containers.runtime.keep_id.trees import Record
from sextant._systems.containers.runtime.pods.kept_user_choice import FolderUser, Share, Shares, choose, mark_folders
from sextant._systems.containers.runtime.pods.owners import holds_files
from sextant._systems.containers.runtime.pods.single_owner import mounted_places, place_of
from sextant._systems.containers.runtime.pods.state import EXITED, RUNNING, Container, Sandbox, State
from sextant._systems.containers.runtime.pods.usermounts import IDMappedMounts
from sextant._systems.containers.runtime.spec.oci_spec import security_context
from sextant._systems.containers.runtime.system.processes import container_pids, uids_of

logger = logging.getLogger("sextant.runtime.containers")

_KEPT_USER = "keptUser.v1"
"""The key in a container's config for its kept user, unless that is root. No pod can set it."""
_NODE_CAPABILITIES = frozenset({"CAP_NET_ADMIN", "CAP_SYS_ADMIN"})
"""What a container's root would lose most of in a nested namespace."""


class SharerRunsError(FailedPreconditionError):
    """A container cannot keep its user until another with that user has stopped."""


class _Sharer(NamedTuple):
    """A running container that has a volume under another kept user. ``uid`` is the one that it has started with."""

    name: str
    uid: int
    stored_uids: set[int]
    writes: bool


class KeptUsers:
    """Prepares one container at a time, so that two that share a volume do not both exchange its ids."""

    def __init__(self, state: State, snapshotter: Snapshotter, user_mounts: IDMappedMounts) -> None:
        self._state = state
        self._snapshotter = snapshotter
        self._knows_layers = type(snapshotter) is Snapshotter  # a plug-in's may have another layout
        self._user_mounts = user_mounts
        self._deciding = asyncio.Lock()

    async def apply(self, container: Container, sandbox: Sandbox, spec: JSONObject, shares: Shares) -> None:
        """Choose a container's kept user, and prepare its volumes, its root file system and its OCI ``spec``."""
        if not self._knows_layers:
            return
        user = ROOT
        if shares.folders or shares.volumes:
            async with self._deciding:
                others = [one for one in self._state.containers.values() if one is not container]
                user = await asyncio.to_thread(self._settle, container, sandbox, spec, shares, others)
        if user != ROOT:
            container.config[_KEPT_USER] = list(user)
        for other in self._state.sharing_layer(container):
            if other.state != EXITED and _kept_by(other) != user:
                raise FailedPreconditionError(f"container {other.id!r} uses the layer in another user namespace")
        await asyncio.to_thread(self._snapshotter.keep_user, container.snapshot_key, user)
        if user != ROOT:
            make_mount_point = partial(self._user_mounts.make_mount_point, container.id)
            await asyncio.to_thread(namespace.nest, spec, user, self._state.directory(container), make_mount_point)

    def _settle(
        self, container: Container, sandbox: Sandbox, spec: JSONObject, shares: Shares, others: Sequence[Container]
    ) -> KeptUser:
        """Return the kept user, after the volumes have been made ready for it."""
        own = KeptUser(spec["process"]["user"]["uid"], spec["process"]["user"]["gid"])
        for volume in shares.volumes:
            if (record := trees.read_record(volume.path)) and record.pending:
                trees.exchange(volume.path, record.user, volume.path)
        user = choose(own, shares, Path(spec["root"]["path"]))
        written = [volume.path for volume in shares.volumes if volume.is_writable]
        sharers = {path: self._sharers(path, user, others) for path in written} if user != ROOT else {}
        if user != ROOT and (obstacle := _obstacle(container, sandbox, spec, user, shares, sharers)):
            logger.warning("pod=%s user %d cannot stand for you: %s", sandbox.metadata.get("name"), user.uid, obstacle)
            user = ROOT
        for path in written:
            _prepare_volume(path, user, shares, has_sharers=any(one.writes for one in sharers.get(path, ())))
        for path in shares.own_files:
            _prepare_own_files(path, user)
        if user != ROOT:
            mark_folders(user, shares)
        return user

    def _sharers(self, volume: Path, user: KeptUser, others: Sequence[Container]) -> list[_Sharer]:
        place, sharers = place_of(volume), []
        for other in others:
            is_apart = other.state == RUNNING and _kept_by(other) != user
            if is_apart and place and any(map(place.contains, mounted_places(other, with_read_only=True))):
                with contextlib.suppress(FileNotFoundError, KeyError):  # it has just been removed
                    spec = orjson.loads((self._state.directory(other) / "config.json").read_bytes())
                    name = self._state.sandboxes[other.sandbox_id].metadata["name"]
                    stored_uids = uids_of(container_pids(other.pid))
                    writes = any(map(place.contains, mounted_places(other)))
                    sharers.append(_Sharer(name, spec["process"]["user"]["uid"], stored_uids, writes))
        return sharers


def _kept_by(container: Container) -> KeptUser:
    return KeptUser(*container.config.get(_KEPT_USER, ROOT))


def _node_capabilities(container: Container) -> frozenset[str]:
    """Return the capabilities that keep a container out of a nested namespace.

    Every container has ``NET_RAW`` by default, so that counts only if the container has asked for it.
    """
    added = (security_context(container.config).get("capabilities") or {}).get("addCapabilities") or ()
    asks_for_raw_sockets = any(name.upper().removeprefix("CAP_") == "NET_RAW" for name in added)
    return _NODE_CAPABILITIES | {"CAP_NET_RAW"} if asks_for_raw_sockets else _NODE_CAPABILITIES


def _obstacle(
    container: Container,
    sandbox: Sandbox,
    spec: JSONObject,
    user: KeptUser,
    shares: Shares,
    sharers: dict[Path, list[_Sharer]],
) -> str:
    """Return why a container must stay in the node's user namespace, or "".

    Raises:
        SharerRunsError: the obstacle ends when another container stops, and this one can wait for that.

    """
    process = spec["process"]
    if namespace.joined_path(spec, "pid") not in ("", sandbox.namespaces.get("pid")):
        return "the container shares another's PID namespace"
    is_privileged = not _node_capabilities(container).isdisjoint(process["capabilities"]["bounding"])
    if process["user"]["uid"] == 0 and (is_privileged or not namespace.joined_path(spec, "network")):
        return "the container needs its capabilities in the node's namespaces"
    rivals = [sharer for found in sharers.values() for sharer in found if user.uid in sharer.stored_uids]
    if not rivals:
        return ""
    problem = f"the pod {rivals[0].name} runs as user {user.uid} in a shared volume, and would lose its files there"
    if shares.can_wait and all(rival.uid == user.uid for rival in rivals):
        remedy = (
            "if that pod is not being replaced, run 'sextant compose stop', which deletes nothing, and start again. "
            "Under 'dev', run 'sextant compose down', which keeps the volumes"
        )
        raise SharerRunsError(f"{problem}: {remedy}")
    return problem


def _prepare_volume(volume: Path, user: KeptUser, shares: Shares, *, has_sharers: bool) -> None:
    """Make a writable volume ready for a container with the kept ``user``.

    The exchange is exact if all of the volume's files were written with one view of the ids. Otherwise, as after an
    earlier release has run a service as root in place of its user, that user gets root's files too.
    """
    record = trees.read_record(volume)
    if user == ROOT:
        if record and not record.is_mixed and (record.user != ROOT or shares.writes_folder):
            trees.write_record(volume, Record(record.user, is_mixed=True))
    elif record is None or record.is_mixed or has_sharers or record.user not in (ROOT, user):
        trees.merge(volume, user)
        first = record.user if record and record.user != ROOT else user
        is_mixed = has_sharers or first != user or bool(record and record.is_mixed)
        trees.write_record(volume, Record(first, is_mixed=is_mixed))
    else:
        trees.exchange(volume, user, volume)


def _prepare_own_files(directory: Path, user: KeptUser) -> None:
    """Exchange the ids if the directory has a record. Without one, the node may have rewritten the files since."""
    if trees.read_record(directory):
        trees.exchange(directory, user, directory)
    elif user != ROOT:
        trees.merge(directory, user)


def shares_of_pod(container: Container, spec: JSONObject) -> Shares:
    """Return what the annotations of a workload's container say that it shares."""
    annotations = container.config.get("annotations") or {}
    shared = orjson.loads(annotations.get(SHARED_MOUNTS) or "{}")
    own = msgspec.json.decode(annotations.get(OWN_VOLUMES) or "{}", type=dict[str, str])
    folders, volumes = [], []
    for mount in spec["mounts"]:
        is_writable = "rw" in mount.get("options", ())
        if mount["destination"] in shared and holds_files(Path(mount["source"])):
            folders.append(Share(Path(mount["source"]), is_writable))
        elif mount["destination"] in own:
            volumes.append(Share(Path(own[mount["destination"]]), is_writable))
    own_files = list(map(Path, orjson.loads(annotations.get(OWNED_FILES) or "[]")))
    try:
        services = folder_users.decode(annotations.get(FOLDER_USERS, ""))
    except msgspec.DecodeError as error:
        raise InvalidArgumentError(f"{FOLDER_USERS}: {error}") from error
    users = [FolderUser(one.user, [Share(Path(path), rw) for path, rw in one.folders.items()]) for one in services]
    nested = {Path(path) for service in services for path in service.nested}
    return Shares(folders, volumes, own_files, users, nested, can_wait=bool(services))
