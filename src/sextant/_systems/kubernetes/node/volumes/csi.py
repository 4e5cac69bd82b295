"""CSI volumes: staged once per node and published for each pod.

Promises: each mount is recorded on disk before the driver is called; a pod's directory is kept until its volumes are
unpublished. Upstream counterpart: pkg/volume/csi.
"""

import asyncio
import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from weakref import WeakValueDictionary

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.attachments import attachment_name, unique_volume_name
from sextant._shared.wire.grpc import GrpcError
from sextant._systems.kubernetes.node.plugins.drivers import Driver
from sextant._systems.kubernetes.node.volumes.hostpaths import KUBELET_ROOT
from sextant._systems.kubernetes.node.volumes.in_use import VolumesInUse
from sextant._systems.kubernetes.node.volumes.layout import CSI, PodLayout
from sextant._systems.kubernetes.node.volumes.ownership import apply_fs_group, fs_group
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumePendingError, VolumeSourceError, object_data
from sextant._systems.kubernetes.node.volumes.usage import driver_usage

_IN_POD = f"volumes/{CSI}"
_PLUGIN = "plugins/kubernetes.io/csi"
_VOLUME_DATA = "vol_data.json"
_LIFECYCLE = "volumeLifecycleMode"
_STATS_SECONDS = 5.0
_TOKENS = "csi.storage.k8s.io/serviceAccount.tokens"
_MODES = {
    "ReadWriteOnce": "SINGLE_NODE_MULTI_WRITER",
    "ReadWriteOncePod": "SINGLE_NODE_SINGLE_WRITER",
    "ReadOnlyMany": "MULTI_NODE_READER_ONLY",
    "ReadWriteMany": "MULTI_NODE_MULTI_WRITER",
}


@dataclass(frozen=True, slots=True)
class _Publication:
    """A published volume. ``request`` has the fields that identify it to its driver in later calls."""

    driver: str
    request: JSONObject


class CSIVolumes:
    """Stages and publishes CSI volumes for the pod directories below ``pods``.

    A driver is given paths below /var/lib/kubelet if it has registered by such a path, and else the real ones.
    """

    def __init__(self, pods: Path, drivers: Mapping[str, Driver], in_use: VolumesInUse | None = None) -> None:
        self._pods, self._root = pods, pods.parent
        self._drivers = drivers
        self._in_use = in_use
        self._published: dict[Path, _Publication] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def publish(self, spec: JSONMapping, context: Context, *, read_only: bool = False, name: str = "") -> Path:
        """Mount a CSI volume for a pod (NodePublishVolume) and return its target path: a directory or a block device.

        ``spec`` is an inline volume, or the spec of the PersistentVolume ``name``; either has a ``csi`` field.
        """
        source, uid = spec["csi"], str(context.pod["metadata"]["uid"])
        layout = await asyncio.to_thread(PodLayout.create, self._pods / uid)
        directory = layout.plugin_directory(CSI) / (name if name and layout.version > 1 else context.volume)
        target, staging = self._paths(spec, directory, uid)
        policy = (await context.objects.get("CSIDriver", "", source["driver"]) or {}).get("spec") or {}
        if target in self._published and not policy.get("requiresRepublish"):
            return target
        driver = self._driver(source["driver"])
        request = await _request(spec, context, policy, driver)
        if not (is_staged := "volumeHandle" in source and "STAGE_UNSTAGE_VOLUME" in driver.capabilities):
            staging = ""
        request["stagingTargetPath"] = staging and self._path_for(driver, staging)
        publish_fields = await _publish_fields(source, context, policy, request["volumeContext"])
        publish_fields |= {
            "targetPath": self._path_for(driver, target),
            "readonly": read_only or bool(source.get("readOnly")),
        }
        volume_data = _volume_data(source, request["volumeId"], name, context) | {
            "staging": staging,
            "target": str(target),
        }
        async with self._locks.setdefault(request["volumeId"], asyncio.Lock()):
            await asyncio.to_thread(_record, directory, volume_data)
            if "volumeHandle" in source:
                await self.report_in_use()
            try:
                if is_staged:
                    secrets = await _secrets(source.get("nodeStageSecretRef"), context)
                    await driver.call("NodeStageVolume", {**request, "secrets": secrets})
                await driver.call("NodePublishVolume", request | publish_fields)
            except GrpcError as error:
                raise VolumeSourceError(f"driver {source['driver']}: {error.message}") from error
        if not publish_fields["readonly"] and _is_group_ours(spec, policy, driver):
            await asyncio.to_thread(apply_fs_group, context.pod, layout, context.volume, target)
        identity = {key: request[key] for key in ("volumeId", "stagingTargetPath", "volumeCapability")}
        self._published[target] = _Publication(
            source["driver"], identity | {"volumePath": publish_fields["targetPath"]}
        )
        return target

    async def expand(self, target: Path, spec: JSONMapping, context: Context, size: int) -> bool:
        """Expand the volume at ``target`` to ``size`` bytes (NodeExpandVolume); False if its driver cannot."""
        published = self._published[target]
        driver = self._driver(published.driver)
        if "EXPAND_VOLUME" not in driver.capabilities:
            return False
        secrets = await _secrets(spec["csi"].get("nodeExpandSecretRef"), context)
        request = published.request | {"capacityRange": {"requiredBytes": size}, "secrets": secrets}
        async with self._locks.setdefault(published.request["volumeId"], asyncio.Lock()):
            await driver.call("NodeExpandVolume", request)
        return True

    async def usage(self, target: Path) -> JSONObject:
        """Return the usage of the volume at ``target`` (NodeGetVolumeStats); nothing if its driver does not tell."""
        published = self._published.get(target)
        driver = self._drivers.get(published.driver) if published else None
        if published is None or driver is None or "GET_VOLUME_STATS" not in driver.capabilities:
            return {}
        request = {key: value for key, value in published.request.items() if key != "volumeCapability"}
        return driver_usage(await driver.call("NodeGetVolumeStats", request, _STATS_SECONDS))

    async def unpublish(self, uid: str) -> None:
        """Unpublish all of a pod's CSI volumes.

        Raises:
            OSError: a driver is missing or fails.

        """
        for file, volume_data in list(self._recorded_volumes(uid)):
            async with self._locks.setdefault(volume_data["volumeHandle"], asyncio.Lock()):
                try:
                    await self._unpublish(file, volume_data)
                except (GrpcError, VolumeSourceError) as error:
                    raise OSError(f'UnmountVolume.TearDown failed for volume "{file.parent.name}" : {error}') from error
                file.unlink()
        if presence.exists(self._pods / uid / _IN_POD):  # also if only the report failed last time
            await self.report_in_use()

    async def _unpublish(self, file: Path, volume_data: JSONObject) -> None:
        driver = self._driver(volume_data["driverName"])
        target, staging = (
            volume_data.get("target") or str(file.with_name("mount")),
            self._rebased(volume_data["staging"]),
        )
        request = {"volumeId": volume_data["volumeHandle"], "targetPath": self._path_for(driver, target)}
        await driver.call("NodeUnpublishVolume", request)
        self._published.pop(Path(target), None)
        if Path(target).is_relative_to(self._root / _PLUGIN):  # a block device, in a directory that its pods share
            _remove_empty(Path(target).parent)
        if staging and all(
            _unique_name(other) != _unique_name(volume_data) for path, other in self._recorded_volumes() if path != file
        ):
            await driver.call("NodeUnstageVolume", request | {"stagingTargetPath": self._path_for(driver, staging)})
            _remove_empty(Path(staging), Path(staging).parent)

    def _paths(self, spec: JSONMapping, directory: Path, uid: str) -> tuple[Path, str]:
        """Return the kubelet's target and staging paths for the volume with the pod's ``directory``."""
        source, plugin = spec["csi"], self._root / _PLUGIN
        if spec.get("volumeMode") == "Block":
            devices = plugin / "volumeDevices"
            return devices / "publish" / directory.name / uid, str(devices / "staging" / directory.name)
        staging = plugin / source["driver"] / _hash(source.get("volumeHandle", "")) / "globalmount"
        return directory / "mount", str(staging)

    def _rebased(self, path: str) -> str:
        """Return the real path for one that an earlier release noted by way of a link at /var/lib/kubelet."""
        is_standard = Path(path).is_relative_to(KUBELET_ROOT) and not Path(path).is_relative_to(self._root)
        return str(self._root / Path(path).relative_to(KUBELET_ROOT)) if is_standard else path

    def _path_for(self, driver: Driver, path: Path | str) -> str:
        """Return a path of the node's directory as the driver knows it."""
        is_standard = driver.uses_kubelet_root or KUBELET_ROOT.resolve() == self._root.resolve()
        if is_standard and Path(path).is_relative_to(self._root):
            return str(KUBELET_ROOT / Path(path).relative_to(self._root))
        return str(path)

    def _recorded_volumes(self, uid: str = "*") -> Iterator[tuple[Path, JSONObject]]:
        for file in presence.glob(self._pods, f"{uid}/{_IN_POD}/*/{_VOLUME_DATA}"):
            try:
                yield file, orjson.loads(file.read_bytes())
            except FileNotFoundError:
                continue  # it has just been unpublished

    async def report_in_use(self) -> None:
        """Report the persistent volumes that are recorded in any pod's directory as in use."""
        if self._in_use is not None:
            await self._in_use.report(
                lambda: [
                    _unique_name(volume_data)
                    for _, volume_data in self._recorded_volumes()
                    if volume_data.get(_LIFECYCLE) != "Ephemeral"
                ]
            )

    def _driver(self, name: str) -> Driver:
        if name not in self._drivers:
            raise VolumeSourceError(f"driver name {name} not found in the list of registered CSI drivers")
        return self._drivers[name]


def _unique_name(volume_data: JSONMapping) -> str:
    return unique_volume_name(volume_data["driverName"], volume_data["volumeHandle"])


def _volume_data(source: JSONMapping, handle: str, name: str, context: Context) -> JSONObject:
    """Return the fields that the kubelet has in vol_data.json, which some drivers read."""
    return {
        "version": 1,
        "specVolID": name or context.volume,
        "driverName": source["driver"],
        "volumeHandle": handle,
        "nodeName": context.node["metadata"]["name"],
        "attachmentID": attachment_name(source["driver"], handle, context.node["metadata"]["name"]),
        _LIFECYCLE: "Persistent" if "volumeHandle" in source else "Ephemeral",
    }


def _record(directory: Path, volume_data: JSONObject) -> None:
    for path in filter(None, (directory, Path(volume_data["target"]).parent, volume_data["staging"])):
        Path(path).mkdir(parents=True, exist_ok=True, mode=0o750)
    write_atomic(directory / _VOLUME_DATA, orjson.dumps(volume_data))


async def _publish_fields(
    source: JSONMapping, context: Context, policy: JSONMapping, volume_context: JSONMapping
) -> JSONObject:
    """Return the volume context and the secrets of a NodePublishVolume request."""
    attributes = await _pod_attributes(source, context, policy)
    secrets = await _secrets(source.get("nodePublishSecretRef"), context)
    if policy.get("serviceAccountTokenInSecrets") and _TOKENS in attributes:
        secrets[_TOKENS] = attributes.pop(_TOKENS)  # drivers log the volume context
    return {"volumeContext": {**volume_context, **attributes}, "secrets": secrets}


def _remove_empty(*directories: Path) -> None:
    for directory in directories:
        if directory.is_dir() and not any(directory.iterdir()):
            directory.rmdir()


async def _request(spec: JSONMapping, context: Context, policy: JSONMapping, driver: Driver) -> JSONObject:
    """Return the fields shared by the CSI NodeStageVolume and NodePublishVolume requests.

    ``spec`` is the volume's spec, and ``policy`` the spec of its CSIDriver object.
    """
    source = spec["csi"]
    handle = source.get("volumeHandle")
    life = "Persistent" if handle else "Ephemeral"
    if life not in (policy.get("volumeLifecycleModes") or ["Persistent"]):
        raise VolumeSourceError(f'volume mode "{life}" not supported by driver {source["driver"]}')
    mode = _MODES[(spec.get("accessModes") or ["ReadWriteOnce"])[0]]
    if mode.startswith("SINGLE") and "SINGLE_NODE_MULTI_WRITER" not in driver.capabilities:
        mode = "SINGLE_NODE_WRITER"
    mount = {"fsType": source.get("fsType"), "mountFlags": spec.get("mountOptions")}
    if "VOLUME_MOUNT_GROUP" in driver.capabilities and (group := fs_group(context.pod)) is not None:
        mount["volumeMountGroup"] = str(group)
    access_type = {"block": {}} if spec.get("volumeMode") == "Block" else {"mount": mount}
    return {
        "volumeId": handle or f"csi-{_hash(context.pod['metadata']['uid'] + context.volume)}",
        "volumeCapability": {**access_type, "accessMode": {"mode": mode}},
        "volumeContext": source.get("volumeAttributes") or {},
        "publishContext": await _attachment(source, context) if handle and policy.get("attachRequired", True) else {},
    }


async def _attachment(source: JSONMapping, context: Context) -> JSONObject:
    name = attachment_name(source["driver"], source["volumeHandle"], context.node["metadata"]["name"])
    attachment = await context.objects.get("VolumeAttachment", "", name) or {}
    status = attachment.get("status") or {}
    if not status.get("attached") or "deletionTimestamp" in attachment["metadata"]:
        why = (status.get("attachError") or {}).get("message") or "waiting for the driver's attacher"
        raise VolumePendingError(f"volume attachment {name}: {why}")
    return status.get("attachmentMetadata") or {}


async def _pod_attributes(source: JSONMapping, context: Context, policy: JSONMapping) -> dict[str, str]:
    attributes = {}
    if policy.get("podInfoOnMount"):
        attributes = {f"pod.{key}": context.pod["metadata"][key] for key in ("name", "namespace", "uid")}
        attributes["serviceAccount.name"] = context.pod["spec"].get("serviceAccountName", "")
        attributes["ephemeral"] = "false" if "volumeHandle" in source else "true"
    tokens = {
        token_request["audience"]: {
            "token": await context.objects.token(
                context.pod, token_request["audience"], token_request.get("expirationSeconds", 3600)
            )
        }
        for token_request in policy.get("tokenRequests") or ()
    }
    if tokens:
        attributes["serviceAccount.tokens"] = orjson.dumps(tokens).decode()
    return {f"csi.storage.k8s.io/{key}": value for key, value in attributes.items()}


async def _secrets(reference: JSONMapping | None, context: Context) -> dict[str, str]:
    """Return a Secret's data for a CSI request, whose values are protobuf strings and so must be UTF-8."""
    if not reference:
        return {}
    namespace, name = reference.get("namespace") or context.namespace, reference["name"]
    secret = await context.objects.get("Secret", namespace, name)
    if secret is None:
        raise VolumeSourceError(f'secret "{name}" not found')
    texts = {}
    for key, value in object_data("Secret", secret).items():
        try:
            texts[key] = value.decode()
        except UnicodeDecodeError:  # not chained: it holds the value
            raise VolumeSourceError(
                f'key "{key}" of secret "{namespace}/{name}" contains invalid UTF-8, which a CSI driver cannot be given'
            ) from None
    return texts


def _is_group_ours(spec: JSONMapping, policy: JSONMapping, driver: Driver) -> bool:
    """Whether the node, rather than the CSI driver, must apply the pod's ``fsGroup``.

    ``spec`` is the volume's spec, and ``policy`` the spec of its CSIDriver object.
    """
    rule = policy.get("fsGroupPolicy")
    if "VOLUME_MOUNT_GROUP" in driver.capabilities or rule == "None" or spec.get("volumeMode") == "Block":
        return False
    is_single = any(mode.startswith("ReadWriteOnce") for mode in spec.get("accessModes") or ["ReadWriteOnce"])
    return rule == "File" or (is_single and bool(spec["csi"].get("fsType")))


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
