"""Starting one container: image, environment, mounts, create, start.

Upstream counterpart: kubelet's ``startContainer``.
"""

import contextlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from sextant._shared.cri.annotations import LOG_MAX_BYTES, LOG_MAX_FILES
from sextant._shared.foundation import tracing
from sextant._shared.foundation.errors import ConfigError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import with_login_source
from sextant._systems.kubernetes.node.cri import RESTART_ROUND, CRIError
from sextant._systems.kubernetes.node.lifecycle.docker_features import make_shared_paths, request_features
from sextant._systems.kubernetes.node.lifecycle.faults import is_shutdown
from sextant._systems.kubernetes.node.lifecycle.images import ImageError, ImagePending, PresentImage
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.logs.links import link_log
from sextant._systems.kubernetes.node.plugins.devices import DeviceError
from sextant._systems.kubernetes.node.pod.actions import Start
from sextant._systems.kubernetes.node.pod.criconfig import container_config
from sextant._systems.kubernetes.node.pod.environment import EnvironmentSourceError, environment
from sextant._systems.kubernetes.node.pod.hostsfile import hosts_mount
from sextant._systems.kubernetes.node.pod.ignored import refused_fields
from sextant._systems.kubernetes.node.pod.pullsecrets import every_credential, login_sources
from sextant._systems.kubernetes.node.pod.restart_all import current_round
from sextant._systems.kubernetes.node.pod.spec import find_container, log_directory
from sextant._systems.kubernetes.node.runtime_status import RuntimePodStatus
from sextant._systems.kubernetes.node.volumes.claims import read_only_claims
from sextant._systems.kubernetes.node.volumes.envfiles import file_variables
from sextant._systems.kubernetes.node.volumes.manager import container_mounts
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError

RETRY_SECONDS = 5.0


class StartError(Exception):
    """A container failed to start. ``reason`` is its waiting reason, and ``retry_seconds`` the retry delay."""

    def __init__(self, reason: str, message: str, retry_seconds: float = RETRY_SECONDS) -> None:
        super().__init__(message)
        self.reason = reason
        self.retry_seconds = retry_seconds


class ContainerStarter:
    """Starts the containers of one pod. ``wake`` is called when a pending image pull finishes."""

    def __init__(self, services: PodServices, wake: Callable[[], None]) -> None:
        self._services = services
        self._wake = wake
        self._volume_images: dict[tuple[str, int, str], JSONObject] = {}  # by container, attempt and volume

    async def start(
        self, pod: JSONObject, start: Start, volumes: Mapping[str, Path], observed: RuntimePodStatus
    ) -> None:
        """Start the container instance that ``start`` describes, in the pod's newest sandbox.

        ``volumes`` holds host paths by volume name, and ``observed`` is the pod's runtime status.

        Raises:
            ImagePending: the image is still being pulled.
            StartError: the start failed; an event is recorded too, unless the node is shutting down.

        """
        container = find_container(pod, start.name)
        try:
            parts = await self._images_of_volumes(pod, container, start)
            image = await self._image(pod, container, start, container)
            config = await self._config(pod, container, start, image, volumes, observed, parts)
            if start.replaces:
                await self._services.cri.remove_container(start.replaces)
            self._volume_images = {key: spec for key, spec in self._volume_images.items() if key[0] != start.name}
            await self._run(pod, container, config, observed)
        except StartError as error:
            if not is_shutdown(error.__cause__):
                self._services.event(pod, "Warning", "Failed", f"Error: {_event_text(error)}", container)
            raise

    async def _images_of_volumes(self, pod: JSONObject, container: JSONObject, start: Start) -> dict[str, JSONObject]:
        """Pull the images of the container's image volumes, and return their CRI ImageSpecs by volume."""
        sources = {
            volume["name"]: volume["image"] for volume in pod["spec"].get("volumes") or () if volume.get("image")
        }
        found = {}
        for volume in dict.fromkeys(volume_mount["name"] for volume_mount in container.get("volumeMounts") or ()):
            if not (source := sources.get(volume)):
                continue
            place = (start.name, start.attempt, volume)
            if place not in self._volume_images:  # once there it is not asked for again while others are pulled
                name = source.get("reference") or ""
                wanted = {"image": name, "imagePullPolicy": source.get("pullPolicy")}
                image = await self._image(pod, wanted, start, None, f"{start.name}/{volume}")
                self._volume_images[place] = {"image": image.id, "userSpecifiedImage": name}
            found[volume] = self._volume_images[place]
        return found

    async def _image(
        self, pod: JSONObject, wanted: JSONObject, start: Start, container: JSONObject | None, waiter: str = ""
    ) -> PresentImage:
        """Return the image named by ``wanted["image"]``, pulling it if needed.

        Events are recorded for ``container``, or for the pod if that is None. ``waiter`` identifies who waits for the
        pull, by default the container in ``start``.
        """
        services, name = self._services, wanted.get("image") or ""
        secrets = await services.pull_secrets(pod)
        machine_logins: Mapping[str, JSONObject] = {}
        try:
            machine_logins = await self._machine_logins(wanted)
            credentials = every_credential(name, secrets, machine_logins)
            image = await services.images.ensure(
                (pod["metadata"]["uid"], waiter or start.name, start.attempt), wanted, credentials, self._wake
            )
        except ImagePending as pending:
            if pending.has_begun:
                services.event(pod, "Normal", "Pulling", f'Pulling image "{name}"', container)
            raise
        except ImageError as error:
            message = with_login_source(str(error), login_sources(name, secrets, machine_logins))
            if error.reason == "ErrImagePull":
                services.event(pod, "Warning", "Failed", f'Failed to pull image "{name}": {message}', container)
            elif error.reason == "ImagePullBackOff":
                services.event(pod, "Normal", "BackOff", f'Back-off pulling image "{name}"', container)
            raise StartError(error.reason, message, error.retry_seconds) from error
        services.event(pod, "Normal", "Pulled", image.story, container)
        return image

    async def _machine_logins(self, wanted: JSONObject) -> Mapping[str, JSONObject]:
        """Return the machine's logins. If they cannot be read, only an image that needs a pull fails."""
        try:
            return self._services.machine_logins()
        except ConfigError as error:
            if await self._services.images.needs_pull(wanted):
                raise ImageError("ErrImagePull", str(error)) from error
            return {}

    async def _config(
        self,
        pod: JSONObject,
        container: JSONObject,
        start: Start,
        image: PresentImage,
        volumes: Mapping[str, Path],
        observed: RuntimePodStatus,
        parts: Mapping[str, JSONObject],
    ) -> JSONObject:
        services = self._services
        refused = "" if services.is_simulated else ", ".join(refused_fields(pod, has_selinux=services.has_selinux))
        if refused:
            raise StartError(
                "CreateContainerConfigError", f"this node cannot apply {refused}: remove that from the pod"
            )
        if problem := root_problem(pod, container, image.image):
            raise StartError("CreateContainerConfigError", problem)
        try:
            source = await services.environment_source(pod, container)
            files = await services.run_blocking(file_variables, container, volumes)
            env = environment(
                container,
                services.addressed(pod, observed),
                source,
                services.service_variables(pod),
                services.node(),
                files,
            )
            env = services.as_text(pod, container, env)
            devices = services.volumes.devices(pod, container)
            mounts = await services.run_blocking(self._mounts, pod, container, start, volumes, env, observed, parts)
        except (EnvironmentSourceError, VolumeSourceError) as error:
            raise StartError("CreateContainerConfigError", str(error)) from error
        target = observed.latest(container.get("targetContainerName") or "")
        config = container_config(
            pod,
            container,
            start,
            image=image.id,
            env=env,
            mounts=mounts,
            memory_capacity=services.memory_capacity,
            target_id=target.id if target is not None and target.is_running else "",
            is_unified=services.cgroups.is_unified,
        )
        config["annotations"][RESTART_ROUND] = str(current_round(pod, observed))
        security = config["linux"]["securityContext"]
        if profile := security["seccomp"]["localhostRef"]:
            security["seccomp"]["localhostRef"] = str(services.seccomp_root / profile)
        await self._close_submounts(pod, container, config["mounts"])
        config |= {"devices": devices} if devices else {}
        try:
            if not services.is_simulated:
                request_features(pod, container, config, volumes, services.volumes.provisioned_directory)
            _default_user(security, image.image)
            await services.devices.equip(pod, container, config)
            config["mounts"] = await services.run_blocking(
                services.volumes.prepare_mounts, pod["metadata"]["uid"], config["mounts"]
            )
        except (DeviceError, VolumeSourceError) as error:
            raise StartError("CreateContainerConfigError", str(error)) from error
        return services.users.applied(pod, config)

    async def _close_submounts(self, pod: JSONObject, container: JSONObject, mounts: list[JSONObject]) -> None:
        for wanted, mount in zip(container.get("volumeMounts") or (), mounts, strict=False):
            if (mode := wanted.get("recursiveReadOnly")) in ("Enabled", "IfPossible"):
                handler = await self._services.runtime_handler(pod)
                mount["recursiveReadOnly"] = self._services.has_feature(handler, "recursiveReadOnlyMounts")
                if mode == "Enabled" and not mount["recursiveReadOnly"]:
                    text = f'volume "{wanted["name"]}" requested recursive read-only mode, but it is not supported'
                    raise StartError("CreateContainerConfigError", text)

    def _mounts(
        self,
        pod: JSONObject,
        container: JSONObject,
        start: Start,
        volumes: Mapping[str, Path],
        env: Mapping[str, str],
        observed: RuntimePodStatus,
        parts: Mapping[str, JSONObject],
    ) -> list[JSONObject]:
        services = self._services
        if services.is_simulated:
            return []
        pod_dir = services.volumes.pod_dir(pod["metadata"]["uid"])
        addresses = observed.sandbox.addresses if observed.sandbox else ()
        logs = log_directory(pod, services.log_root) / container["name"]
        logs.mkdir(parents=True, exist_ok=True, mode=0o755)
        make_shared_paths(pod, container, volumes)
        return [
            *container_mounts(
                container,
                volumes,
                env,
                pod_dir,
                start.attempt,
                read_only_claims(pod),
                parts,
                services.volumes.host_paths,
            ),
            *hosts_mount(pod, container, addresses, services.dns.domain, pod_dir),
        ]

    async def _run(
        self, pod: JSONObject, container: JSONObject, config: JSONObject, observed: RuntimePodStatus
    ) -> None:
        services, sandbox = self._services, observed.sandbox
        assert sandbox is not None, "a sandbox comes before containers"
        box = services.sandbox_config(pod, sandbox.attempt)
        # Twice the size at which the node rotates and compresses: the runtime steps in only for bursts.
        config["annotations"][LOG_MAX_BYTES] = str(2 * services.kubelet.container_log_max_bytes)
        config["annotations"][LOG_MAX_FILES] = str(services.kubelet.container_log_max_files)
        try:
            with tracing.span(services.clock, "kubelet", f"CreateContainer {container['name']}", pod["metadata"]):
                container_id = await services.cri.create_container(sandbox.id, config, box)
        except CRIError as error:
            raise StartError("CreateContainerError", str(error)) from error
        services.event(pod, "Normal", "Created", f"Container created: {container['name']}", container)
        try:
            with tracing.span(services.clock, "kubelet", f"StartContainer {container['name']}", pod["metadata"]):
                await services.cri.start_container(container_id)
        except CRIError as error:
            raise StartError("RunContainerError", str(error)) from error
        with contextlib.suppress(OSError):  # housekeeping tries again, and reports
            await services.run_blocking(link_log, services.log_root, {**config, "id": container_id})
        services.event(pod, "Normal", "Started", f"Container started: {container['name']}", container)


def _default_user(security: JSONObject, image: Mapping[str, Any]) -> None:
    """Default the user to the image's if only a group is set, since the CRI rejects a group without a user."""
    if "runAsGroup" in security and security.keys().isdisjoint(("runAsUser", "runAsUsername")):
        name = image.get("username")
        security |= {"runAsUsername": name} if name else {"runAsUser": image.get("uid") or {"value": 0}}


def root_problem(pod: Mapping[str, Any], container: Mapping[str, Any], image: Mapping[str, Any]) -> str:
    """Check ``runAsNonRoot``: return why the container might run as root, or "" if it passes.

    ``image`` is the CRI Image, which supplies the default user.
    """
    merged = {**(pod["spec"].get("securityContext") or {}), **(container.get("securityContext") or {})}
    if not merged.get("runAsNonRoot"):
        return ""
    where = f'(pod: "{pod["metadata"]["name"]}", container: {container["name"]})'
    if merged.get("runAsUser") is not None:
        is_root = merged["runAsUser"] == 0
        return f"container's runAsUser breaks non-root policy {where}" if is_root else ""
    uid, name = (image.get("uid") or {}).get("value"), image.get("username") or ""
    if name and not name.isdigit():
        return (
            f"container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root "
            f"{where}"
        )
    number = name or uid
    if not number or int(number) == 0:
        return f"container has runAsNonRoot and image will run as root {where}"
    return ""


def _event_text(error: StartError) -> str:
    """Return the event message for a start error. Pull errors have their own, detailed event."""
    return error.reason if error.reason in {"ErrImagePull", "ImagePullBackOff"} else str(error)
