"""The dependencies that all pod workers share: runtime, volumes, images, API client and node information."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.files.trees import remove_tree, tree_usage
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._shared.kube.kinds.device_claims import has_resource_claims
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, Claim
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration
from sextant._systems.kubernetes.node.lifecycle.cgroup import PodCgroups
from sextant._systems.kubernetes.node.lifecycle.freezer import Freezer
from sextant._systems.kubernetes.node.lifecycle.images import ImageManager
from sextant._systems.kubernetes.node.lifecycle.kept_files import KeptFiles
from sextant._systems.kubernetes.node.lifecycle.status_manager import StatusManager
from sextant._systems.kubernetes.node.lifecycle.userns import UserNamespaces
from sextant._systems.kubernetes.node.net.docker_resolver import DockerResolvers, wants_resolver
from sextant._systems.kubernetes.node.net.loopback import LoopbackForwarding
from sextant._systems.kubernetes.node.plugins.devices import DeviceManager
from sextant._systems.kubernetes.node.pod.admission import Rejection
from sextant._systems.kubernetes.node.pod.criconfig import default_sysctls, sandbox_config
from sextant._systems.kubernetes.node.pod.dns import DNSSettings
from sextant._systems.kubernetes.node.pod.environment import Source, service_variables
from sextant._systems.kubernetes.node.pod.spec import app_containers, init_containers
from sextant._systems.kubernetes.node.runtime_status import RuntimePodStatus
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager
from sextant._systems.kubernetes.node.volumes.objects import ObjectStore
from sextant._systems.kubernetes.node.volumes.sources import Context, object_data

if TYPE_CHECKING:  # simulated nodes record no flows
    from sextant._systems.kubernetes.node.flows.recorder import FlowRecorder


DELETE_SECONDS = 30.0

_MAX_LINGERING_BYTES = 8 << 20


@dataclass(slots=True)
class PodServices:
    """The dependencies of the pod workers; there is one instance per node agent."""

    client: RestClient
    cri: CRIClient
    clock: Clock
    events: EventRecorder
    volumes: VolumeManager
    images: ImageManager
    objects: ObjectStore
    statuses: StatusManager
    cgroups: PodCgroups
    dns_settings: Callable[[], DNSSettings]
    log_root: Path
    host_ip: str
    memory_capacity: int
    node: Callable[[], JSONObject]
    services: Callable[[], list[JSONObject]]
    admit: Callable[[JSONObject], Awaitable[Rejection | None]]
    neighbours: Callable[[JSONObject], list[JSONObject]]
    """Returns the other pods that use the node's resources, given a pod."""
    isolate: Callable[[JSONObject], Awaitable[None]]
    """Waits until network policies are enforced for a pod's IP."""
    devices: DeviceManager
    users: UserNamespaces
    seccomp_root: Path
    runtime_name: str = "containerd"
    kubelet: KubeletConfiguration = field(default_factory=KubeletConfiguration)
    machine_logins: Callable[[], Mapping[str, JSONObject]] = dict
    """Returns the registry logins that serve all pods of this machine."""
    host_port_refusal: Callable[[JSONObject], str] = lambda _pod: ""
    """Returns why a pod cannot have its host ports, or ""."""
    loopback: LoopbackForwarding | None = None
    docker_resolvers: DockerResolvers | None = field(default=None, kw_only=True)
    flows: FlowRecorder | None = field(default=None, kw_only=True)
    kept_files: KeptFiles | None = field(default=None, kw_only=True)
    is_on_node_ip_only: Callable[[Claim], bool] = lambda _claim: False
    """Whether a host port that is claimed on every address is mapped only on ``host_ip``."""
    remove_logs_later: Callable[[Path], None] | None = None
    """Removes a pod's log directory after a grace period."""
    freezer: Freezer | None = None
    is_simulated: bool = False
    """Whether containers have no processes. They then get no mounts, and an unchanged pod is not synced again."""
    runs_programs: Callable[[JSONObject], bool] = field(default=lambda _pod: True, kw_only=True)
    """Whether any process reads a pod's variables. If not, it gets none of the Services', which may be thousands."""
    probe_clock: Callable[[JSONObject], Clock | None] = lambda _pod: None
    """Returns the clock of a pod's probes, if it is not ``clock``."""
    other_host_ips: tuple[str, ...] = ()
    """On a dual-stack node, its address in the secondary IP family."""
    has_selinux: bool = field(default=False, kw_only=True)

    async def run_blocking[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run file system work in a thread. A simulated node has next to none, and runs it directly."""
        return work(*args, **kwargs) if self.is_simulated else await asyncio.to_thread(work, *args, **kwargs)

    def lacks_drivers(self, pod: JSONObject) -> bool:
        """Whether the pod has resource claims, whose devices only a simulated node can pretend to prepare."""
        return not self.is_simulated and has_resource_claims(pod)

    @property
    def dns(self) -> DNSSettings:
        """Return the current cluster and host DNS settings, from which a pod's resolv.conf is built."""
        return self.dns_settings()

    def event(
        self,
        pod: Mapping[str, Any],
        kind: Literal["Normal", "Warning"],
        reason: str,
        message: str,
        container: Mapping[str, Any] | None = None,
    ) -> None:
        """Record an Event of type ``kind`` (Normal or Warning) for the pod, or for ``container`` if that is given."""
        meta = pod["metadata"]
        reference = {
            "apiVersion": "v1",
            "kind": "Pod",
            "namespace": meta["namespace"],
            "name": meta["name"],
            "uid": meta["uid"],
        }
        if container is not None:
            reference["fieldPath"] = field_path(pod, container["name"])
        self.events.event(reference, kind, reason, message)

    def sandbox_config(self, pod: JSONObject, attempt: int) -> JSONObject:
        config = sandbox_config(pod, attempt, self.dns, self.log_root, self.kubelet.pods_cgroup)
        config["linux"]["sysctls"] = default_sysctls(pod, self.kubelet.default_pod_sysctls) | config["linux"]["sysctls"]
        for mapping in config["portMappings"]:
            address, port, protocol = mapping["hostIp"] or EVERY_ADDRESS, mapping["hostPort"], mapping["protocol"]
            if self.is_on_node_ip_only(Claim(pod["metadata"]["namespace"], "hostPort", address, port, protocol)):
                mapping["hostIp"] = self.host_ip
        return self.users.applied(pod, config)

    async def runtime_handler(self, pod: JSONObject) -> str:
        """Return the handler of the pod's RuntimeClass ("" for the default), checked to support the pod's features."""
        handler = ""
        if name := pod["spec"].get("runtimeClassName"):
            if (found := await self._objects_of(pod).get("RuntimeClass", "", name)) is None:
                raise CRIError("NOT_FOUND", f'runtimeclass.node.k8s.io "{name}" not found')
            handler = found["handler"]
        if pod["spec"].get("hostUsers") is False and not self.has_feature(handler, "userNamespaces"):
            raise CRIError("UNIMPLEMENTED", f'RuntimeClass handler "{handler}" does not support user namespaces')
        return handler

    async def forward_loopback(self, pod: JSONObject, observed: RuntimePodStatus) -> None:
        """Give the pod's sandbox the node's ports and the resolver that it asks for. A failure becomes an event."""
        try:
            if self.loopback is not None:
                await self.loopback.sync(pod, observed.sandbox)
        except (OSError, ValueError, CRIError) as error:
            self.event(pod, "Warning", "FailedLoopbackForward", f"The node's loopback is not forwarded: {error}")
        try:
            if self.docker_resolvers is not None and wants_resolver(pod):
                await self.docker_resolvers.sync(pod, observed.sandbox, self.dns)
        except (OSError, CRIError) as error:
            self.event(pod, "Warning", "FailedDockerResolver", f"No name server answers at 127.0.0.11: {error}")

    def has_feature(self, handler: str, feature: str) -> bool:
        handlers = (self.node().get("status") or {}).get("runtimeHandlers") or ()
        return any(
            candidate.get("name", "") == handler and candidate.get("features", {}).get(feature)
            for candidate in handlers
        )

    def _objects_of(self, pod: JSONObject) -> ObjectStore:
        return self.objects.for_pod(pod["metadata"]["uid"])

    async def make_volumes(self, pod: JSONObject) -> dict[str, Path]:
        return await self.volumes.make(Context(pod, self.node(), self._objects_of(pod)))

    async def resize_volumes(self, pod: JSONObject) -> None:
        await self.volumes.resize(Context(pod, self.node(), self._objects_of(pod)))

    def addressed(self, pod: JSONObject, observed: RuntimePodStatus) -> JSONObject:
        """Return the pod with its current host and pod IPs in its status, for downward API variables.

        The pod IPs come from the sandbox in ``observed``.
        """
        addresses = observed.sandbox.addresses if observed.sandbox else ()
        host_ips = (self.host_ip, *self.other_host_ips)
        if pod["spec"].get("hostNetwork"):
            addresses = host_ips
        status = {**(pod.get("status") or {}), "hostIP": self.host_ip, "hostIPs": [{"ip": ip} for ip in host_ips]}
        if addresses:
            status |= {"podIP": addresses[0], "podIPs": [{"ip": address} for address in addresses]}
        return {**pod, "status": status}

    async def environment_source(self, pod: JSONObject, container: Mapping[str, Any]) -> Source:
        """Prefetch the objects that the container's environment references, and return an in-memory lookup.

        Bytes that are not UTF-8 are kept as surrogate escapes, for ``as_text``.
        """
        found: dict[tuple[str, str], dict[str, str] | None] = {}
        for kind, name in _named_objects(container):
            obj = await self._objects_of(pod).get(kind, pod["metadata"]["namespace"], name)
            data = object_data(kind, obj) if obj is not None else None
            found[kind, name] = (
                {key: raw.decode(errors="surrogateescape") for key, raw in data.items()} if data is not None else None
            )
        return lambda kind, name: found.get((kind, name))

    def as_text(self, pod: JSONObject, container: Mapping[str, Any], env: dict[str, str]) -> dict[str, str]:
        """Replace the bytes in ``env`` that are not UTF-8, which an OCI bundle's JSON cannot hold, and warn of them."""
        texts = {name: value.encode(errors="surrogateescape").decode(errors="replace") for name, value in env.items()}
        if changed := ", ".join(sorted(name for name in env if texts[name] != env[name])):
            message = f"Bytes that are not UTF-8 became U+FFFD in {changed}: mount such data as a volume"
            self.event(pod, "Warning", "InvalidEnvironmentVariableValues", message, container)
        return texts

    def service_variables(self, pod: JSONObject) -> dict[str, str]:
        """Return the Service environment variables of the pod's namespace, always including the API server's."""
        if not self.runs_programs(pod):
            return {}
        is_wanted = pod["spec"].get("enableServiceLinks", True)
        namespace = pod["metadata"]["namespace"]
        chosen = []
        for service in self.services():
            meta = service["metadata"]
            is_api = (meta["namespace"], meta["name"]) == ("default", "kubernetes")
            if is_api or (is_wanted and meta["namespace"] == namespace):
                chosen.append(service)
        return service_variables(chosen)

    async def pull_secrets(self, pod: JSONObject) -> list[JSONObject]:
        namespace = pod["metadata"]["namespace"]
        names = [
            image_pull_secret["name"]
            for image_pull_secret in pod["spec"].get("imagePullSecrets") or ()
            if image_pull_secret.get("name")
        ]
        found = [await self._objects_of(pod).get("Secret", namespace, name) for name in names]
        return [secret for secret in found if secret is not None]

    async def delete_pod(self, pod: JSONObject) -> None:
        """Delete the Pod object after the pod has terminated."""
        meta = pod["metadata"]
        options = DeleteOptions(grace_seconds=0, uid=meta["uid"])
        with suppress_status(404, "Conflict"):
            async with timeout(self.clock, DELETE_SECONDS):
                await self.client.delete(PODS, meta["name"], meta["namespace"], options=options)

    def forget(self, uid: str) -> None:
        self.statuses.forget(uid)
        self.objects.forget(uid)
        self.images.forget(uid)

    async def remove_logs(self, directory: Path) -> None:
        """Remove a pod's log directory. Large logs get no grace period, since the disk may be short of space."""
        if self.remove_logs_later and (await asyncio.to_thread(tree_usage, directory))[0] <= _MAX_LINGERING_BYTES:
            self.remove_logs_later(directory)
        else:
            await self.run_blocking(remove_tree, directory, ignore_errors=True)


def field_path(pod: Mapping[str, Any], name: str) -> str:
    """Return a container's field path for an Event's object reference, such as ``spec.containers{name}``."""
    if any(container["name"] == name for container in app_containers(pod)):
        return f"spec.containers{{{name}}}"
    kind = (
        "initContainers"
        if any(container["name"] == name for container in init_containers(pod))
        else "ephemeralContainers"
    )
    return f"spec.{kind}{{{name}}}"


def _named_objects(container: Mapping[str, Any]) -> set[tuple[str, str]]:
    named: set[tuple[str, str]] = set()
    for entry in container.get("envFrom") or ():
        for kind, key in (("ConfigMap", "configMapRef"), ("Secret", "secretRef")):
            if entry.get(key):
                named.add((kind, entry[key].get("name", "")))
    for variable in container.get("env") or ():
        origin = variable.get("valueFrom") or {}
        for kind, key in (("ConfigMap", "configMapKeyRef"), ("Secret", "secretKeyRef")):
            if origin.get(key):
                named.add((kind, origin[key].get("name", "")))
    return named
