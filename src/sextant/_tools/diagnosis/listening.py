"""The ports on which a pod listens: as its sockets show, or else as its log announces."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.pod_ports import FIRST_EPHEMERAL_PORT, TOOL_PORTS
from sextant._tools.diagnosis.findings import Evidence, ObjectRef
from sextant._tools.diagnosis.known_images import known_image
from sextant._tools.diagnosis.pods import Container, containers, log_of, probe_action, quote_log
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import listing

_LOOPBACK_PREFIXES = ("127.", "::ffff:127.", "::ffff:7f")
_PROXY_PORTS = range(15000, 15100)
_ANNOUNCEMENT = re.compile(
    r"(?i)\b(?:listen(?:ing)?|running|serving|started)\b[\w ]{0,30}?\b(?:on|at)\b:? (?!\d\d?:)(?:port(?:\(s\))?:? )?"
    r"(?:(?:\w+://)?(?P<host>[\w.*-]*|\[[\w:]*\]):)?(?P<port>80|443|\d{4,5})(?![\w:-]|\.\d)"
)


@dataclass(frozen=True, slots=True)
class Listeners:
    """The ports that other pods can reach, and those that are bound to loopback only. Both are empty if unknown."""

    reachable: tuple[int, ...] = ()
    loopback: tuple[int, ...] = ()
    evidence: tuple[Evidence, ...] = ()


def listeners(snapshot: Snapshot, pod: JSONObject) -> Listeners:
    """Return what the pod's application listens on, without the ports of debuggers and of a mesh's proxy."""
    ref = ObjectRef.of(pod)
    sockets = [(host, port) for host, port in snapshot.sockets.get(ref, ()) if _is_own(port)]
    addresses = listing(f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in sockets)
    evidence = [Evidence("connection", f"pod {ref.name} listens on {addresses}", ref)] if sockets else []
    if not sockets:
        for tail in filter(None, (log_of(snapshot, container) for container in containers(pod))):
            for line in tail.matching(_ANNOUNCEMENT):
                if (match := _ANNOUNCEMENT.search(line)) and _is_own(port := int(match["port"])):
                    sockets.append(
                        ((match["host"] or "").strip("[]"), port)
                    )  # "localhost" is often only a link to click
                    evidence += quote_log(tail, line)
    reachable = set(_reachable(sockets))
    loopback = {port for _, port in sockets} - reachable
    return Listeners(tuple(sorted(reachable)), tuple(sorted(loopback)), tuple(evidence[:2]))


def usual_port(container: Container) -> int | None:
    """Return the port of a well-known image that runs without a command, arguments or mounted configuration."""
    mounts = (mount["mountPath"] for mount in container.mounts)
    if container.spec.get("command") or container.spec.get("args") or any(re.search("etc|conf", one) for one in mounts):
        return None
    return known_image(container.image_name).port


def port_mismatch(container: JSONObject, sockets: Sequence[tuple[str, int]]) -> str:
    """Return how a pod's ``sockets`` miss the port of the container's readiness probe, with the remedy, or ""."""
    probed = probe_action(container.get("readinessProbe") or {}).get("port")
    named = {port["name"]: port["containerPort"] for port in container.get("ports") or () if "name" in port}
    if not isinstance(expected := named.get(probed, probed), int) or expected in _reachable(sockets):
        return ""
    if any(port == expected for _, port in sockets):
        return f"only the pod itself can reach the port {expected}: listen on 0.0.0.0"
    if not (
        others := [(host, port) for host, port in sockets if port < FIRST_EPHEMERAL_PORT and port not in TOOL_PORTS]
    ):
        return ""
    if reachable := _reachable(others):
        remedy = f"listen on {expected}, or name {reachable[0]} in its place in ports, EXPOSE or the probe"
    else:
        remedy = f"listen on 0.0.0.0:{expected}"
    return f"the port {expected} is expected: {remedy}"


def _reachable(sockets: Sequence[tuple[str, int]]) -> list[int]:
    return sorted({port for host, port in sockets if not host.startswith(_LOOPBACK_PREFIXES) and host != "::1"})


def _is_own(port: int) -> bool:
    return port < FIRST_EPHEMERAL_PORT and port not in _PROXY_PORTS and port not in TOOL_PORTS
