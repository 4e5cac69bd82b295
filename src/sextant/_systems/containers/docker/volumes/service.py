"""The mounts of containers, from ``create`` to ``rm``.

A container's ``mounts`` are as ``inspect`` shows them, and its ``mount_specs`` have the request behind each. Its pod
lists the claims, so that snapshots freeze their writers, and a project's pod lists its bind mounts too. The mounts
themselves are set in the OCI spec.

A source may lie inside another mount, where a container can swap it for a link. So a path of the machine is resolved
only at ``create`` and at each start, and archives use that result.
"""

import asyncio
import contextlib
import os
import re
import secrets
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import compose_labels as compose
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.model import mounts
from sextant._systems.containers.docker.model.extension import ContainerExtension
from sextant._systems.containers.docker.model.mounts import BindOptions, DriverConfig, Mount, MountPoint, VolumeOptions
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.volumes import docker_compose, host_paths, mounting
from sextant._systems.containers.docker.volumes.binds import Binds, within
from sextant._systems.containers.docker.volumes.catalog import Catalog
from sextant._systems.containers.docker.volumes.volume import DRIVER
from sextant._systems.containers.runtime.pods.state import Container as Task
from sextant._systems.containers.runtime.spec.mounts import merge


class Volumes:
    """Gives containers their volumes, bind mounts and tmpfs mounts."""

    def __init__(self, daemon: Daemon, store: ContainerStore) -> None:
        self._daemon = daemon
        self._store = store
        self._mount_points = daemon.directory / "mounts"
        self._mounted: set[str] = set()
        """The IDs of the containers between ``mount`` and ``unmount``."""
        self._binds = Binds(daemon, store)
        self.catalog = Catalog(daemon, self._mount_points / "tmpfs")

    async def recover(self) -> None:
        await self.catalog.load()
        await asyncio.to_thread(self._binds.share_socket)
        for container in self._store.all():
            if container.state.is_running:
                self._mounted.add(container.id)
            for entry in _volume_entries(container):
                self.catalog.users.setdefault(entry["Name"], set()).add(container.id)
                if volume := self.catalog.volumes.get(entry["Name"]):
                    entry["Source"] = str(self.catalog.directory(volume))  # the data directory may have moved
            await self._note_folder(container)

    async def _note_folder(self, container: Container) -> None:
        if folder := docker_compose.project_folder(container):
            for entry in _volume_entries(container):
                volume = self.catalog.volumes.get(entry["Name"])
                if volume and (volume.labels or {}).get(compose.PROJECT) == container.labels[compose.PROJECT]:
                    await self.catalog.note_folder(volume.name, folder)

    def require_sources(self, host_config: JSONObject, extension: ContainerExtension | None) -> None:
        """Refuse a bind mount of ``Mounts`` whose source is missing. Blocks."""
        for mount in mounts.declared(host_config):
            if mount.type == "bind":
                self._binds.shown_source(extension, mounts.clean_path(mount.target), mount)

    async def register(self, container: Container) -> None:
        """Set a new container's mounts, and create and fill its volumes. A failure removes those that it created."""
        entries = self._borrow(container)
        points = mounts.mount_points(container.config, container.host_config, list(entries))
        existing = set(self.catalog.volumes)
        container.mounts = [entry for destination, entry in entries.items() if destination not in points]
        for entry in _volume_entries(container):
            self.catalog.users.setdefault(entry["Name"], set()).add(container.id)
        try:
            for destination in points:
                container.mounts.append(await self._new_entry(container, destination, points[destination]))
                container.mount_specs[destination] = msgspec.to_builtins(points[destination].spec)
                container.resolved_sources.pop(destination, None)  # a lender's
            await asyncio.to_thread(self._resolve_sources, container)
            await self._copy_up(container, [one for one in _volume_entries(container) if one["Destination"] in points])
            await self._note_folder(container)
        except Exception:
            await self.release(container, remove_anonymous=False)
            for name in {entry["Name"] for entry in _volume_entries(container)} - existing:
                volume = self.catalog.volumes.get(name)
                if volume and not volume.extension:  # a project's claim had its data before
                    await self.catalog.remove_if_unused(name)
            container.mounts = []
            raise

    def _borrow(self, container: Container) -> dict[str, JSONObject]:
        """Return the mounts of ``VolumesFrom`` by destination."""
        entries = {}
        for text in container.host_config["VolumesFrom"] or ():
            name, is_read_only = mounts.parse_volumes_from(text)
            try:
                lender = self._store.get(name)
            except NotFoundError as error:
                raise InvalidParameterError(str(error)) from None
            for entry in lender.mounts:
                entries[entry["Destination"]] = entry | {"Mode": "", "RW": entry["RW"] and not is_read_only}
            container.mount_specs |= lender.mount_specs
            container.resolved_sources |= lender.resolved_sources
        return entries

    async def _new_entry(self, container: Container, destination: str, point: MountPoint) -> JSONObject:
        mount = point.spec
        entry = {"Type": mount.type, "Source": "", "Destination": destination, "Mode": point.mode, "Propagation": ""}
        if mount.type == "bind":
            source = await asyncio.to_thread(self._binds.shown_source, container.extension, destination, mount)
            entry["Source"] = str(source)
            entry["Propagation"] = (mount.bind_options or BindOptions()).propagation or "rprivate"
        elif mount.type == "volume":
            options = mount.volume_options or VolumeOptions()
            driver = options.driver_config or DriverConfig()
            name = await self._volume_name(container, destination, point)
            volume = await self.catalog.create(name, driver.name, options.labels, driver.options, container.id)
            entry |= {"Name": volume.name, "Driver": DRIVER, "Source": str(self.catalog.directory(volume))}
        return entry | {"RW": not mount.read_only}

    async def _volume_name(self, container: Container, destination: str, point: MountPoint) -> str:
        """Return the name of the volume to mount or create. With "", the catalog makes an anonymous one."""
        source, client = point.spec.source, self._daemon.client
        is_of_docker_compose = bool(docker_compose.project_folder(container))
        if is_of_docker_compose and source:
            await docker_compose.provide_named(client, self.catalog, container, source)
        elif is_of_docker_compose:
            name = docker_compose.inherited_anonymous(self.catalog, container, self._store.all(), destination)
            if name := name or await docker_compose.provide_anonymous(client, self.catalog, container, destination):
                point.spec.source = name  # so that the data outlasts a creation that fails later
                return name
        # As in Docker 26, a volume that gets its name here lacks the label by which a default prune selects.
        return "" if point.is_from_config else source or secrets.token_hex(32)

    def _resolve_sources(self, container: Container) -> None:
        """Update ``resolved_sources``, while the container does not run."""
        sources = {}
        for entry in container.mounts:
            if entry["Type"] == "bind":
                sources[entry["Destination"]] = Path(mounts.clean_path(_spec(container, entry).source))
            elif "Name" in entry and self.catalog.get(entry["Name"]).is_bind:
                sources[entry["Destination"]] = Path(entry["Source"])
        self._binds.resolve(container, sources)

    def _source(self, container: Container, entry: JSONObject) -> Path:
        """Return the path of a volume or bind mount, without links."""
        if "Name" in entry and not (volume := self.catalog.get(entry["Name"])).is_bind:
            return self.catalog.directory(volume).resolve()
        return Path(container.resolved_sources.get(entry["Destination"]) or os.path.realpath(entry["Source"]))

    def _bind_source(self, container: Container, entry: JSONObject) -> Path:
        """Return the resolved source of a bind mount, which is created if the mount allows that."""
        source, destination = self._source(container, entry), entry["Destination"]
        if self._binds.is_engine_socket(container.extension, destination, str(source)):
            return self._daemon.socket.resolve()
        self._binds.shown_source(container.extension, destination, _spec(container, entry))
        host_paths.make_missing(source, within(container.extension, destination))
        return source

    async def _copy_up(self, container: Container, entries: list[JSONObject]) -> None:
        for entry in entries:
            volume = self.catalog.get(entry["Name"])
            options = _spec(container, entry).volume_options or VolumeOptions()
            if options.no_copy or options.subpath or volume.is_tmpfs or "ro" in volume.flags:
                continue
            async with self._store.rootfs(container) as rootfs, self.catalog.locks.hold(volume.name):
                place = (self._source(container, entry), rootfs, entry["Destination"])
                is_provisioned = self.catalog.is_provisioned(volume)
                await asyncio.to_thread(mounting.copy_up, volume, *place, is_provisioned=is_provisioned)
                if is_provisioned and entry["RW"] and _is_unprivileged_service(container):
                    await asyncio.to_thread(mounting.open_to_all_users, *place)

    async def check_start(self, container: Container) -> None:
        """Find the sources for a run. Its pod would wait forever for a claim that is missing."""
        renewed = []
        for entry in _volume_entries(container):
            if self._has_lost_anonymous_volume(container, entry):
                await self.catalog.create(entry["Name"], DRIVER, None, None, container.id)
                entry["Source"] = ""
            volume = self.catalog.get(entry["Name"])
            directory = self.catalog.directory(volume)
            if volume.claim:
                mounting.require_directory(volume, directory)
            if entry["Source"] != str(directory):
                entry["Source"] = str(directory)
                renewed.append(entry)
        await asyncio.to_thread(self._resolve_sources, container)
        await self._copy_up(container, renewed)

    def _has_lost_anonymous_volume(self, container: Container, entry: JSONObject) -> bool:
        """Whether a restore has taken the anonymous volume of a later container, which no Compose would make again."""
        is_missing = entry["Name"] not in self.catalog.volumes and bool(re.fullmatch("[0-9a-f]{64}", entry["Name"]))
        return is_missing and container.state.status == "created" and container.extension is None

    def add_to_pod(self, container: Container, pod: JSONObject) -> None:
        volumes, volume_mounts = {}, []
        for number, entry in enumerate(container.mounts):
            if volume := self._pod_volume(container, entry, f"mount-{number}"):
                volumes[volume["name"]] = volume
                mount = {"name": volume["name"], "mountPath": entry["Destination"]}
                volume_mounts.append(mount if entry["RW"] else mount | {"readOnly": True})
        if volumes:
            pod["spec"]["volumes"] = list(volumes.values())
            pod["spec"]["containers"][0]["volumeMounts"] = volume_mounts

    def _pod_volume(self, container: Container, entry: JSONObject, spare_name: str) -> JSONObject | None:
        volume = self.catalog.volumes.get(entry.get("Name", ""))
        if volume and volume.claim and volume.namespace == container.namespace:
            is_label = len(volume.claim) <= 63 and "." not in volume.claim
            name = volume.claim if is_label else spare_name
            return {"name": name, "persistentVolumeClaim": {"claimName": volume.claim}}
        if volume and volume.claim:
            return {"name": spare_name, "hostPath": {"path": entry["Source"]}}
        if container.extension and (source := container.resolved_sources.get(entry["Destination"])):
            return {"name": spare_name, "hostPath": {"path": source}}
        return None

    def take_over_mounts(self, container: Container, task: Task) -> None:
        """Keep the runtime from the bind mounts that the pod lists, whose links it would follow."""
        claimed = {entry["Destination"] for entry in _volume_entries(container)} - container.resolved_sources.keys()
        task.config["mounts"] = [one for one in task.config.get("mounts") or () if one["containerPath"] in claimed]

    async def mount(self, container: Container, spec: JSONObject) -> None:
        """Add the container's mounts to an OCI spec, in place of any others at their destinations."""
        self._mounted.add(container.id)
        requested = {}
        for number, entry in enumerate(container.mounts):
            async with self.catalog.locks.hold(entry["Name"]) if "Name" in entry else contextlib.nullcontext():
                requested[entry["Destination"]] = await asyncio.to_thread(self._oci_mount, container, entry, number)
        for path, text in (container.host_config.get("Tmpfs") or {}).items():
            requested[mounts.clean_path(path)] = _tmpfs(mounts.clean_path(path), text)
        spec["mounts"] = merge(spec["mounts"], list(requested.values()))
        task = self._store.task(container)
        assert task is not None, "its spec is being made"
        await asyncio.to_thread(self._binds.stage, container, task.id, spec)
        propagations = {entry["Propagation"].removeprefix("r") for entry in container.mounts}
        if propagations & {"shared", "slave"}:
            spec["linux"]["rootfsPropagation"] = "shared" if "shared" in propagations else "rslave"
        self._emit_mounts(container)

    def _emit_mounts(self, container: Container) -> None:
        for entry in _volume_entries(container):
            details = {"destination": entry["Destination"], "read/write": str(entry["RW"]).lower(), "propagation": ""}
            self.catalog.emit(entry["Name"], "mount", {"container": container.id} | details)

    def _oci_mount(self, container: Container, entry: JSONObject, number: int) -> JSONObject:
        mount, destination = _spec(container, entry), entry["Destination"]
        flags = set() if entry["RW"] else {"ro"}
        if mount.type == "tmpfs":
            return _tmpfs(destination, mounts.tmpfs_text(mount))
        if mount.type == "bind":
            source = self._bind_source(container, entry)
        else:
            volume = self.catalog.get(entry["Name"])
            source = self._source(container, entry)
            flags |= volume.flags
            if volume.is_tmpfs:
                mounting.mount_tmpfs(volume, source)
            mounting.require_directory(volume, source)
            if path := _subpath(mount):
                source = mounting.pin_subpath(source, path, self._mount_points / container.id / str(number))
        options = mount.bind_options or BindOptions()
        return mounting.oci_bind(source, destination, options, flags, self._daemon.context.findings)

    async def unmount(self, container: Container) -> None:
        """Undo ``mount`` at the end of a run. A tmpfs volume loses its files with its last running container."""
        if container.id not in self._mounted:
            return
        self._mounted.remove(container.id)
        for entry in _volume_entries(container):
            name = entry["Name"]
            if _subpath(_spec(container, entry)):
                await asyncio.to_thread(mounting.remove_mounts, self._mount_points / container.id)
            async with self.catalog.locks.hold(name):
                volume = self.catalog.volumes.get(name)
                if volume and volume.is_tmpfs and self._mounted.isdisjoint(self.catalog.users[name]):
                    await asyncio.to_thread(mounting.remove_mounts, self.catalog.directory(volume))
            self.catalog.emit(name, "unmount", {"container": container.id})

    async def release(self, container: Container, remove_anonymous: bool) -> None:
        """End a removed container's use of its volumes."""
        await self.unmount(container)
        for entry in _volume_entries(container):
            self.catalog.users.get(entry["Name"], set()).discard(container.id)
            if remove_anonymous and self._is_anonymous(container, entry):
                await self.catalog.remove_if_unused(entry["Name"])

    def _is_anonymous(self, container: Container, entry: JSONObject) -> bool:
        """Whether a mount has no source, or one that was made as an anonymous volume of the container's service."""
        if not _spec(container, entry).source:
            return True
        volume = self.catalog.volumes.get(entry["Name"])
        service = (volume.labels or {}).get(compose.ANONYMOUS_OF) if volume else None
        was_created = container.state.status == "removing"  # one whose creation is undone has only been lent it
        return was_created and service is not None and service == container.labels.get(compose.SERVICE)

    @contextlib.asynccontextmanager
    async def sources(self, container: Container) -> AsyncIterator[list[JSONObject]]:
        """Give the mounts that have files on the machine, each with its ``Source`` as a path without links."""
        entries = await asyncio.to_thread(self._sources, container)
        self._emit_mounts(container)
        try:
            yield entries
        finally:
            for entry in _volume_entries(container):
                self.catalog.emit(entry["Name"], "unmount", {"container": container.id})

    def _sources(self, container: Container) -> list[JSONObject]:
        entries = []
        for entry in container.mounts:
            mount = _spec(container, entry)
            if mount.type == "bind":
                source = self._bind_source(container, entry)
                if source != self._daemon.socket.resolve():  # which is a link in the container
                    entries.append(entry | {"Source": str(source)})
            elif mount.type == "volume":
                volume = self.catalog.get(entry["Name"])
                directory = self._source(container, entry)
                if volume.is_tmpfs and not directory.exists():
                    continue
                mounting.require_directory(volume, directory)
                source = mounting.find_subpath(directory, _subpath(mount))
                entries.append(entry | {"Source": str(source), "RW": entry["RW"] and "ro" not in volume.flags})
        return entries

    async def disk_usage(self) -> list[JSONObject]:
        report = []
        for name, volume in sorted(self.catalog.volumes.items()):
            if volume.claim:
                usage = {"RefCount": len(self.catalog.users.get(name, ())), "Size": await self.catalog.size(volume)}
                report.append(self.catalog.describe(volume) | {"UsageData": usage})
        return report


def _is_unprivileged_service(container: Container) -> bool:
    """Whether ``sextant compose`` has made a container, with a user other than root."""
    user = (container.config.get("User") or "").partition(":")[0]
    return container.extension is not None and user not in ("", "0", "root")


def _volume_entries(container: Container) -> list[JSONObject]:
    return [entry for entry in container.mounts if entry["Type"] == "volume"]


def _spec(container: Container, entry: JSONObject) -> Mount:
    return msgspec.convert(container.mount_specs[entry["Destination"]], Mount)


def _subpath(mount: Mount) -> str:
    return mount.volume_options.subpath if mount.volume_options else ""


def _tmpfs(destination: str, text: str) -> JSONObject:
    return {"destination": destination, "type": "tmpfs", "source": "tmpfs", "options": mounts.tmpfs_options(text)}
