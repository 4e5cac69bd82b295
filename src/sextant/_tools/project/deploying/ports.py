"""Exposes a project on localhost through LoadBalancer Services."""

import contextlib
import enum
import ipaddress
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field

from sextant._cluster.layout import Layout
from sextant._cluster.port_table import port_table
from sextant._cluster.settings import LOOPBACK, ClusterSettings, load_settings
from sextant._cluster.supervision.ports import PortInUseError, require_free
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.project_ports import release_idle_ports
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.hostports import POLICY_NAMESPACE, PRIVILEGED_PORT_OFFSET, Claim, local_udp_ports
from sextant._shared.kube.kinds.loadbalancers import PUBLISHED_PORTS_ANNOTATION
from sextant._shared.kube.kinds.projects import SERVICE_ANNOTATION
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._shared.wire.dialer import open_stream
from sextant._systems.containers.docker.model.ports import TLS_PORTS, looks_like_registry
from sextant._systems.kubernetes.node.net.datagrams import bound_socket
from sextant._systems.kubernetes.node.net.localports import FIRST_UNPRIVILEGED_PORT, PORTS_ANNOTATION, local_ports
from sextant._systems.kubernetes.node.net.ownership import CONFIG_MAPS, Ownership
from sextant._tools.project.deploying.low_ports import is_bound
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import (
    PROJECT_LABEL,
    PUBLISHES_ANNOTATION,
    describe,
    names_its_port,
    publishes_at_localhost,
    service,
)

_CLOSING_SECONDS = 30
_FALLBACK_PORTS = range(8080, 8280)
_SILENCE_SECONDS = 0.15
_ANY_PORT_REMEDY = "--any-port lets the service take a free port"


class Protocol(enum.Enum):
    """What a port speaks. It is ``UNKNOWN`` if it was not asked, or gave no answer."""

    UNKNOWN = enum.auto()
    HTTP = enum.auto()
    OTHER = enum.auto()


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A port of 127.0.0.1 that the node forwards to a LoadBalancer Service."""

    name: str
    port: int
    target_port: int | str = field(default=0, compare=False)
    protocol: Protocol = field(default=Protocol.UNKNOWN, compare=False)
    gateway_status: int = field(default=0, compare=False)
    """502, 503 or 504 if it has answered that, as a proxy does whose upstream does not answer; else 0."""
    uses_tls: bool = field(default=False, compare=False)
    host: str = field(default="localhost", compare=False)

    @property
    def url(self) -> str:
        return f"{'https' if self.uses_tls else 'http'}://{self.host}:{self.port}"


class PublishingRefusedError(DevError):
    """The port policy does not let a Service's namespace publish ports."""


async def read_ownership(client: RestClient, layout: Layout) -> Ownership:
    """Return what the local node knows about its ports, without the ConfigMaps that the user may not read."""
    config_maps = {}
    for name in CONFIG_MAPS:
        try:
            config_maps[name] = (await client.get(CONFIGMAPS, name, POLICY_NAMESPACE)).get("data") or {}
        except StatusError as error:
            if error.reason not in ("NotFound", "Forbidden"):
                raise
    table = port_table(load_settings(layout) or ClusterSettings(), layout)
    return Ownership.configured(table, config_maps)


async def free_idle_ports(client: RestClient, objects: Sequence[JSONObject]) -> None:
    """Take the ports that Compose services want from those that do not run, and give the node time to close them."""
    freed, _ = await release_idle_ports(client, objects, of_scaled_down=False)
    deadline = client.clock.monotonic() + _CLOSING_SECONDS
    for port, protocol in freed:
        is_free = _is_free_for_udp if protocol == "udp" else _is_free_for_tcp
        while not is_free(port) and client.clock.monotonic() < deadline:  # else it counts as taken
            await client.clock.sleep(0.05)


class LocalPorts:
    """Allocates ports on 127.0.0.1, avoiding those used by other programs or by other LoadBalancer Services.

    It gives out no port that is ``reserved``, or that the node would refuse by ``ownership``. With ``any_port``,
    a free port will do for one that a Compose file names.
    """

    def __init__(
        self,
        live_services: Sequence[JSONObject],
        project: str,
        reserved: Collection[int] = (),
        ownership: Ownership | None = None,
        *,
        any_port: bool = False,
    ) -> None:
        self._any_port = any_port
        self.warnings: list[str] = []
        """Why Services that were asked about get no port, and which get another."""
        self._ownership = ownership or Ownership()
        self._holders: dict[int, JSONObject] = {}
        for obj in live_services:
            with contextlib.suppress(ValueError):  # the node publishes nothing for a malformed annotation
                self._holders |= dict.fromkeys(local_ports(obj).values(), obj)
        self._project = project
        self._reserved = reserved
        self._given: set[int] = set()
        self._borrowers: set[tuple[str, str]] = set()
        self._udp_holders: dict[int, JSONObject] = {
            port: obj for obj in live_services for port in local_udp_ports(obj).values()
        }

    def claim(self, port: int, wanted_by: JSONObject) -> int:
        """Reserve a localhost port for the Service ``wanted_by``, and return it.

        Raises:
            PortInUseError: another program or Service has it.
            PublishingRefusedError: the Service's namespace may not publish it.

        """
        holder = self._holders.get(port)
        is_own = holder and (_key(holder) == _key(wanted_by) or self._is_replaced(holder, wanted_by))
        if obstacle := self._obstacle(port, wanted_by, None if is_own and port not in self._given else holder):
            raise PortInUseError(f"{obstacle}: choose another port with --port")
        if not holder:
            _require_free(port)
        self._given.add(port)
        return port

    def _obstacle(self, port: int, wanted_by: JSONObject, rival: JSONObject | None) -> str:
        """Return what in the cluster keeps a Service from a port, or "". ``rival`` is another Service that has it."""
        claim = _tcp_claim(port, wanted_by)
        verdict = self._ownership.judge(claim)
        is_lent = self._ownership.lends(claim) and _key(wanted_by) in self._borrowers
        if not (verdict.is_honoured or is_lent):
            self._require_publishing(wanted_by)
            return f"port {port}: {verdict.message}"
        if port in self._reserved:
            return f"port {port} is reserved for the cluster's own systems"
        if rival or port in self._given:
            return f"port {port} belongs to the Service {'/'.join(_key(rival)) if rival else 'of this project'}"
        return ""

    def allow_borrowing(self, wanted_by: JSONObject, *, anew: bool) -> None:
        """Let a Service keep the registry's port if it has borrowed that, and with ``anew`` also take it."""
        if anew or any(self._ownership.lends(_tcp_claim(port, wanted_by)) for port in self._held_by(wanted_by)):
            self._borrowers.add(_key(wanted_by))

    def inherit(self, objects: Sequence[JSONObject]) -> None:
        """Pass a port on to a renamed Compose service, from the project's Service that is not among ``objects``."""
        staying = {_key(obj) for obj in objects if obj["kind"] == "Service"}
        for obj in filter(names_its_port, objects):
            for holders, wanted in ((self._holders, local_ports(obj)), (self._udp_holders, local_udp_ports(obj))):
                for port in holders.keys() & wanted.values():
                    if self._is_replaced(holders[port], obj) and _key(holders[port]) not in staying:
                        holders[port] = obj

    def _held_by(self, obj: JSONObject) -> list[int]:
        return [port for port, holder in self._holders.items() if _key(holder) == _key(obj)]

    def note_move(self, name: str, wanted_by: JSONObject, wanted: int, chosen: int) -> None:
        """Warn, with the reason, if the Service ``wanted_by`` of the workload ``name`` did not get its port.

        Raises:
            DevError: it must have that port.

        """
        if chosen != wanted:
            reason = self._why_not(wanted, wanted_by).removeprefix(f"port {wanted}: ")
            self.require_movable(wanted_by, f"{name} cannot be published at port {wanted}: {reason}")
            self.warnings.append(f"{name} is published at port {chosen} in place of {wanted}: {reason}")

    def needs_its_port(self, obj: JSONObject) -> bool:
        return names_its_port(obj) and not self._any_port

    def require_movable(self, obj: JSONObject, problem: str) -> None:
        """Raise ``DevError`` with the ``problem`` if a Service must have the port that its Compose file names."""
        if self.needs_its_port(obj):
            raise DevError(f"{problem}; {_ANY_PORT_REMEDY}")

    def _why_not(self, port: int, wanted_by: JSONObject) -> str:
        try:
            if obstacle := self._obstacle(port, wanted_by, self._holders.get(port)):
                return obstacle
            _require_free(port)
        except (PortInUseError, PublishingRefusedError) as error:
            return str(error).partition("; ")[0]  # without the remedy
        return "it keeps the port of its earlier deployment"

    def _require_publishing(self, wanted_by: JSONObject) -> None:
        if refusal := self._ownership.policy.namespace_refusal(_key(wanted_by)[0]):
            raise PublishingRefusedError(f"{describe(wanted_by)} gets no port at localhost: {refusal}")

    @contextlib.contextmanager
    def optional(self, obj: JSONObject) -> Iterator[None]:
        """Leave the block with a warning if the namespace may not publish ports, and the Service can do without."""
        try:
            yield
        except PublishingRefusedError as error:
            self.require_movable(obj, str(error))
            self.warnings.append(str(error))

    def _is_replaced(self, holder: JSONObject, wanted_by: JSONObject) -> bool:
        labels = holder["metadata"].get("labels") or {}
        return labels.get(PROJECT_LABEL) == self._project and _key(holder)[0] == _key(wanted_by)[0]

    def choose(self, preferred: int, wanted_by: JSONObject) -> int:
        """Choose and reserve a localhost port for the Service ``wanted_by``.

        It is the port that the Service already has, else ``preferred``, else the first free one from 8080.
        """
        current = self._held_by(wanted_by)
        for port in (*current, *([preferred] if preferred >= FIRST_UNPRIVILEGED_PORT else []), *_FALLBACK_PORTS):
            if port in current or port not in self._holders:
                with contextlib.suppress(PortInUseError, PublishingRefusedError):
                    return self.claim(port, wanted_by)
        self._require_publishing(wanted_by)
        raise DevError(f"no port from {_FALLBACK_PORTS[0]} to {_FALLBACK_PORTS[-1]} is free: choose one with --port")

    def choose_declared(self, declared: int, wanted_by: JSONObject) -> int:
        """Choose and reserve a port, going back to the one that a Compose file has ``declared`` once it is free.

        A Service that may stay elsewhere does not move to the registry's port, where it could do less.
        """
        is_lent = self._ownership.lends(_tcp_claim(declared, wanted_by))
        if declared not in self._holders and (self.needs_its_port(wanted_by) or not is_lent):
            with contextlib.suppress(PortInUseError, PublishingRefusedError):
                return self.claim(declared, wanted_by)
        return self.choose(declared + PRIVILEGED_PORT_OFFSET * (declared < FIRST_UNPRIVILEGED_PORT), wanted_by)

    def choose_udp(self, declared: int, wanted_by: JSONObject) -> int:
        """Choose and reserve a UDP port: the ``declared`` one, else the Service's present one, else one from 8080."""
        namespace, name = _key(wanted_by)
        current = [port for port, holder in self._udp_holders.items() if _key(holder) == _key(wanted_by)]
        candidates: list[int] = [declared, *current, *_FALLBACK_PORTS]
        for port in candidates:
            is_free = port in current or (port not in self._udp_holders and _is_free_for_udp(port))
            claim = Claim(namespace, "LoadBalancer", LOOPBACK, port, "UDP", name)
            if is_free and self._ownership.judge(claim).is_honoured:
                self._udp_holders[port] = wanted_by
                return port
        self._require_publishing(wanted_by)
        raise DevError(f"neither the UDP port {declared} nor one from {_FALLBACK_PORTS[0]} is free")


def _tcp_claim(port: int, obj: JSONObject) -> Claim:
    namespace, name = _key(obj)
    return Claim(namespace, "LoadBalancer", LOOPBACK, port, service=name)


def _choose_borrowers(objects: Sequence[JSONObject], ports: LocalPorts) -> None:
    """Offer the registry's port to the Compose services that need neither TLS nor a registry's paths."""
    registries = list(filter(_runs_registry, objects))
    for obj in filter(publishes_at_localhost, filter(_is_load_balancer, objects)):
        uses_tls = any(port.get("targetPort") in TLS_PORTS for port in obj["spec"].get("ports") or ())
        if not (uses_tls or any(_selects(obj, registry) for registry in registries)):
            ports.allow_borrowing(obj, anew=ports.needs_its_port(obj))


def _runs_registry(obj: JSONObject) -> bool:
    if not annotation(obj, SERVICE_ANNOTATION) or not (template := pod_template(obj)):
        return False
    containers = template["spec"]["containers"]
    variables = [variable["name"] for container in containers for variable in container.get("env") or ()]
    return any(looks_like_registry(container.get("image", ""), variables) for container in containers)


def _require_free(port: int) -> None:
    """Raise ``PortInUseError`` if a TCP port of loopback is taken. The node may bind one that this user may not."""
    try:
        require_free(LOOPBACK, port, "--port")
    except PortInUseError as error:
        if not isinstance(error.__cause__, PermissionError):
            raise
        if is_bound(port, "tcp"):
            raise PortInUseError(f"port {port} on {LOOPBACK} cannot be used: address already in use") from error


def _is_free_for_tcp(port: int) -> bool:
    try:
        _require_free(port)
    except PortInUseError:
        return False
    return True


def _is_free_for_udp(port: int) -> bool:
    try:
        bound_socket((LOOPBACK, port)).close()
    except PermissionError:  # the node may bind it
        return not is_bound(port, "udp")
    except OSError:
        return False
    return True


def _expose_udp(objects: Sequence[JSONObject], ports: LocalPorts) -> None:
    """Give the UDP ports of Compose services free ports at localhost. They are no endpoints, as none can be asked."""
    for obj in filter(publishes_at_localhost, objects):
        for declared, local in local_udp_ports(obj).items():
            with ports.optional(obj):
                obj["spec"]["ports"][0]["port"] = chosen = ports.choose_udp(local, obj)
                if chosen != declared:
                    name = obj["metadata"]["annotations"][PUBLISHES_ANNOTATION]
                    reason = "taken" if local == declared else "privileged"
                    ports.require_movable(obj, f"{name} cannot be published at UDP port {declared}, which is {reason}")
                    ports.warnings.append(f"{name} is published at UDP port {chosen}, as {declared} is {reason}")


def expose(
    objects: list[JSONObject], workloads: dict[str, JSONObject], ports: LocalPorts, main_port: int | None
) -> list[Endpoint]:
    """Expose a project's workloads on localhost, adding the necessary LoadBalancer Services to ``objects``.

    Return the endpoints, the main one first. ``workloads`` are those that run the built images, by source name, the
    main one first. ``main_port`` is the localhost port requested for the main endpoint, if any. The manifests' own
    LoadBalancers keep their ports, as do a Compose file's unless they may move. Every other workload with a port
    gets the Service ``NAME-localhost``. A namespace that may not publish ports gets no endpoint, which is an error only
    for ``main_port``.
    """
    ports.inherit(objects)
    _expose_udp(objects, ports)
    _choose_borrowers(objects, ports)
    endpoints, balancers = _expose_balancers(objects, ports, may_skip_taken=bool(main_port))
    endpoints.sort(key=lambda endpoint: endpoint.port != main_port)
    if endpoints and endpoints[0].port == main_port:
        main_port = None
    for name, workload in workloads.items():
        target = _target(workload, objects)
        if target and (main_port or not any(_selects(balancer, workload) for balancer in balancers)):
            selector, preferred, target_port = target
            added = _localhost_service(name, workload, selector, target_port)
            with contextlib.nullcontext() if main_port else ports.optional(added):
                port = ports.claim(main_port, added) if main_port else ports.choose(preferred, added)
                added["spec"]["ports"][0]["port"] = port
                objects.append(added)
                endpoints.insert(0 if main_port else len(endpoints), Endpoint(name, port, target_port))
                if not main_port and preferred >= FIRST_UNPRIVILEGED_PORT:
                    ports.note_move(name, added, preferred, port)
            main_port = None
    return endpoints


def _expose_balancers(
    objects: list[JSONObject], ports: LocalPorts, *, may_skip_taken: bool
) -> tuple[list[Endpoint], list[JSONObject]]:
    """Reserve the ports of the LoadBalancers among ``objects``. Return their endpoints, and the Services dealt with.

    With ``may_skip_taken``, a manifest's port that is in use is a warning, and not an error.
    """
    balancers = []
    endpoints = []
    for obj in filter(_is_load_balancer, objects):
        for port in _published_ports(obj):
            if name := (obj["metadata"].get("annotations") or {}).get(PUBLISHES_ANNOTATION):
                with ports.optional(obj):
                    obj["spec"]["ports"][0]["port"] = chosen = ports.choose_declared(port, obj)
                    endpoints.append(Endpoint(name, chosen, obj["spec"]["ports"][0].get("targetPort", port)))
                    ports.note_move(name, obj, port, chosen)
                balancers.append(obj)
                continue
            try:
                with ports.optional(obj):
                    endpoints.append(Endpoint(obj["metadata"]["name"], ports.claim(port, obj), port))
                balancers.append(obj)
            except PortInUseError as error:
                if not may_skip_taken:
                    raise DevError(f"{describe(obj)}: {error}, or with the annotation {PORTS_ANNOTATION}") from error
                reason = str(error).partition("; ")[0]  # without the remedy
                ports.warnings.append(f"{describe(obj)} is not published at port {port}: {reason}")
    return endpoints, balancers


def _localhost_service(name: str, workload: JSONObject, selector: JSONObject, target_port: int | str) -> JSONObject:
    """Return the LoadBalancer ``NAME-localhost`` for a workload. Its own port is still 0."""
    added = service(f"{name}-localhost", selector, 0, target_port)
    added["metadata"]["namespace"] = workload["metadata"]["namespace"]
    added["metadata"]["annotations"] = {PUBLISHED_PORTS_ANNOTATION: ""}
    added["spec"] |= {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}
    return added


def _published_ports(obj: JSONObject) -> list[int]:
    try:
        return list(local_ports(obj).values())
    except (ValueError, KeyError, TypeError) as error:
        raise DevError(f"{describe(obj)}: its ports cannot be read: {error}") from error


def _target(workload: JSONObject, objects: Sequence[JSONObject]) -> tuple[JSONObject, int, int | str] | None:
    """Return the pod selector, preferred localhost port and target port for exposing a workload.

    They come from a Service in ``objects`` that selects it, else from its containers' ports. Return None if neither
    gives them.
    """
    template = pod_template(workload) or {}
    declared = [port for container in template["spec"]["containers"] for port in container.get("ports") or ()]
    numbers = [port["containerPort"] for port in declared if _is_tcp(port, "containerPort")]
    for obj in (obj for obj in objects if obj["kind"] == "Service" and _selects(obj, workload)):
        for port in (port for port in obj["spec"].get("ports") or () if _is_tcp(port, "port")):
            target = port.get("targetPort", port["port"])
            candidates = [port["port"], *([target] if isinstance(target, int) else numbers)]
            preferred = next((number for number in candidates if number >= FIRST_UNPRIVILEGED_PORT), 0)
            return obj["spec"]["selector"], preferred, target
    selector = (workload["spec"].get("selector") or {}).get("matchLabels")
    return (selector, numbers[0], numbers[0]) if numbers and selector else None


def _selects(obj: JSONObject, workload: JSONObject) -> bool:
    labels = ((pod_template(workload) or {}).get("metadata") or {}).get("labels") or {}
    selector = (obj.get("spec") or {}).get("selector")
    return bool(selector and _key(obj)[0] == _key(workload)[0] and selector.items() <= labels.items())


def _is_load_balancer(obj: JSONObject) -> bool:
    return obj["kind"] == "Service" and (obj.get("spec") or {}).get("type") == "LoadBalancer"


def _is_tcp(port: JSONObject, key: str) -> bool:
    return port.get("protocol", "TCP") == "TCP" and isinstance(port.get(key), int) and 0 < port[key] < 65536


def _key(obj: JSONObject) -> tuple[str, str]:
    return obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


async def is_forwarded(port: int, clock: Clock) -> bool:
    """Whether a localhost port reaches a pod.

    The node's forwarder closes a connection that no pod accepts, so this tests that one stays open.
    """
    try:
        reader, writer = await open_stream(LOOPBACK, port)
    except OSError:
        return False
    try:
        async with timeout(clock, _SILENCE_SECONDS):
            return bool(await reader.read(1))
    except TimeoutError:
        return True
    except OSError:
        return False
    finally:
        writer.close()


def reachable_ports(sockets: Sequence[tuple[str, int]]) -> list[int]:
    """Return the ports that can be reached from outside the pod."""
    return sorted({port for address, port in sockets if not ipaddress.ip_address(address).is_loopback})
