"""Relays for a program that its author runs on the machine itself, and that so expects everything at localhost.

The supervisor of file sync runs them.
"""

from collections.abc import Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.pod_ports import RELAYS_VARIABLE
from sextant._systems.kubernetes.node.net.localports import FIRST_UNPRIVILEGED_PORT
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.listening import OTHER_PROTOCOLS
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.ordering import DEPENDS_ON_ANNOTATION
from sextant._tools.project.sources.project import BuildKind


def relay_published_ports(workload: JSONObject, compose_objects: Sequence[JSONObject]) -> list[str]:
    """Relay the published ports of Compose services for a generated workload, which then awaits the databases."""
    container = workloads.containers_of(workload)[0]
    own = {port["containerPort"] for port in container.get("ports", ())}
    relays = {
        port["port"]: (service, port["targetPort"])
        for obj in compose_objects
        if (service := (obj["metadata"].get("annotations") or {}).get(workloads.PUBLISHES_ANNOTATION))
        for port in obj["spec"]["ports"]
        if port["port"] >= FIRST_UNPRIVILEGED_PORT and port["port"] not in own
        if own or port["targetPort"] in OTHER_PROTOCOLS  # any other may turn out to be the program's own
    }
    if not relays:
        return []
    value = " ".join(f"{port}:{service}:{target}" for port, (service, target) in relays.items())
    container.setdefault("env", []).append({"name": RELAYS_VARIABLE, "value": value})
    awaited = dict.fromkeys(
        f"{service}=service_started" for service, target in relays.values() if target in OTHER_PROTOCOLS
    )
    if awaited:
        workloads.section(workload, "metadata", "annotations")[DEPENDS_ON_ANNOTATION] = ",".join(awaited)
    places = ", ".join(f"{service} at localhost:{port}" for port, (service, _) in relays.items())
    return [f"{workload['metadata']['name']} is no Compose service, and reaches {places}"]


def may_listen_on_loopback(release: Release, name: str) -> bool:
    """Whether the source ``name`` was not written for a container, and its own port can be relayed."""
    return name in release.sync_tokens and release.artifacts[name].source.kind is not BuildKind.DOCKERFILE


def relay_own_port(workload: JSONObject, port: int) -> None:
    """Have ``port`` of a generated workload's pod lead to its loopback, if the program listens only there."""
    workloads.containers_of(workload)[0].setdefault("env", []).extend(
        [
            {"name": "SEXTANT_PORT", "value": str(port)},
            {"name": "SEXTANT_POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        ]
    )
