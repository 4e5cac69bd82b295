"""The policies and service ports that apply to a workload, by Istio's rules of precedence."""

from collections.abc import Sequence

from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_in
from sextant._systems.mesh.model.services import Port, Service
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload


@derived
def applying_to(world: World, kind: str, workload: Workload) -> Sequence[Config]:
    """Return the policies of ``kind`` that select a workload, from the root namespace and its own."""
    namespaces = dict.fromkeys((world.settings.root_namespace, workload.namespace))
    return [
        policy for namespace in namespaces for policy in world.all(kind, namespace) if _applies(world, policy, workload)
    ]


def _applies(world: World, config: Config, workload: Workload) -> bool:
    if not config.targets:
        return config.selects(workload.labels)
    if targets_gateway(config, workload):
        return True
    if config.kind == "RequestAuthentication":  # Istio's gateways trust no issuer of their class
        return False
    gateway = world.get(KUBERNETES_GATEWAY, workload.namespace, workload.labels.get(GATEWAY_NAME, ""))
    return gateway is not None and _has_target(config, "GatewayClass", gateway.spec["gatewayClassName"])


def targets_gateway(config: Config, workload: Workload) -> bool:
    """Whether a policy names the workload's own Gateway, as opposed to its class."""
    name = workload.labels.get(GATEWAY_NAME, "")
    return config.namespace == workload.namespace and _has_target(config, "Gateway", name)


def _has_target(config: Config, kind: str, name: str) -> bool:
    return any((target["kind"], target["name"]) == (kind, name) for target in config.targets)


@derived
def hierarchy(world: World, kind: str, workload: Workload) -> Sequence[Config]:
    """Return the mesh-wide, namespace-wide and workload-specific policy of ``kind``, in that order.

    At each level the oldest policy wins, unless a PeerAuthentication with a malformed selector fails closed there.
    """
    levels: dict[tuple[bool, bool], Config] = {}
    for config in applying_to(world, kind, workload):
        is_local, is_specific = config.namespace == workload.namespace, bool(config.selector or config.targets)
        if kind == "PeerAuthentication" and world.is_widened(config):
            levels[is_local, is_specific] = config
        elif is_local or not config.selector:
            levels.setdefault((is_local, is_specific), config)
    return [levels[level] for level in sorted(levels)]


def mtls_mode(world: World, workload: Workload, port: int) -> str:
    """Return the effective PeerAuthentication mode: ``STRICT``, ``PERMISSIVE`` or ``DISABLE``."""
    mode = "PERMISSIVE"
    for config in hierarchy(world, "PeerAuthentication", workload):
        for setting in (config.spec.get("mtls", {}), config.spec.get("portLevelMtls", {}).get(str(port), {})):
            if setting.get("mode", "UNSET") != "UNSET":
                mode = setting["mode"]
    return mode


@derived
def own_ports(world: World, workload: Workload) -> Sequence[tuple[Service, Port, int]]:
    """Return (service, port, target port) for each port of the services that select a workload."""
    named = dict(workload.named_ports)
    return [
        (service, port, target)
        for service in services_in(world, workload.namespace)
        if service.selects(workload.labels)
        for port in service.ports
        if (target := port.target if isinstance(port.target, int) else named.get(port.target))
    ]
