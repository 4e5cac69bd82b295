"""A workload's connections go astray: to localhost, to an outdated IP address, or through an HTTP proxy."""

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

from sextant._diagnosis.calls import (
    LOOPBACK,
    Call,
    calls,
    environment,
    is_http,
    logged_failure,
    network_failure,
)
from sextant._diagnosis.findings import Evidence, Finding
from sextant._diagnosis.pods import containers, declared_ports, is_ready, status_of, workload
from sextant._diagnosis.services import backends, service_port
from sextant._diagnosis.snapshot import Snapshot
from sextant.apimachinery import meta

_Fault = tuple[str, str, tuple[Evidence, ...]]
"""The cause, the next step, and the logged failure."""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for call in snapshot.derived(calls):
        if not network_failure(snapshot, call.pod):
            continue
        finders = (_cached_address,) if call.is_tentative else (_loopback, _outdated_address, _host_alias, _proxy)
        faults = (find(snapshot, call) for find in finders)
        if fault := next(filter(None, faults), None):
            cause, step, failure = fault
            yield Finding(
                workload(snapshot, call.pod),
                cause,
                step,
                tuple(dict.fromkeys((call.evidence, *failure))),
                call.affected,
            )


def _loopback(snapshot: Snapshot, call: Call) -> _Fault | None:
    """Report localhost only if the port is that of a Service in front of other pods."""
    if call.host not in LOOPBACK or not call.port or call.is_probe or call.pod["spec"].get("hostNetwork"):
        return None
    failure = logged_failure(snapshot, call)
    is_own = any(port["containerPort"] == call.port for port in declared_ports(call.pod))
    if is_own or not failure or "refused" not in failure[0].text.lower():
        return None
    for service in snapshot.in_namespace("Service", meta.namespace(call.pod)):
        ports = [
            port for port in service["spec"].get("ports") or () if call.port in (port["port"], port.get("targetPort"))
        ]
        if ports and call.pod not in backends(snapshot, service):
            cause = f"it connects to {call.host}:{call.port}, which is its own pod, and nothing listens there"
            return cause, f"Connect to the Service instead: {meta.name(service)}:{ports[0]['port']}.", failure
    return None


def _addresses(snapshot: Snapshot) -> tuple[set[str], set[str]]:
    """Return the IPv4 addresses of all Services and pods, and their first two octets."""
    pods = (pod for pod in snapshot.all("Pod") if not pod["spec"].get("hostNetwork"))
    used = {service["spec"].get("clusterIP", "") for service in snapshot.all("Service")}
    used |= {status_of(pod).get("podIP", "") for pod in pods}
    nodes = {entry["address"] for node in snapshot.all("Node") for entry in status_of(node).get("addresses") or ()}
    return used | nodes, {address.rsplit(".", 2)[0] for address in used if address.count(".") == 3}


def _outdated_address(snapshot: Snapshot, call: Call) -> _Fault | None:
    used, networks = snapshot.derived(_addresses)
    if call.host in used or not re.fullmatch(r"[\d.]+", call.host) or call.host.rsplit(".", 2)[0] not in networks:
        return None
    scope = "" if snapshot.has_read("Pod") and snapshot.has_read("Service") else " that could be read"
    cause = f"it connects to the fixed address {call.host}, which no Service or pod{scope} has"
    step = "Connect to a Service's name: addresses change when pods and Services are recreated."
    return (cause, step, failure) if (failure := logged_failure(snapshot, call)) else None


def _cached_address(snapshot: Snapshot, call: Call) -> _Fault | None:
    """Report an address that only the log has, if connections to it keep failing and nothing has it any more."""
    target = re.compile(rf"(upstream: \"\w+://|dial tcp |connect E[A-Z]+ ){re.escape(call.host)}:(?!53\b)")
    errors = (error for tail in snapshot.logs_of(call.pod) if tail.analysis for error in tail.analysis.errors)
    if not any(error.verdict in ("fails-requests", "repeated") and target.search(error.message) for error in errors):
        return None
    networks = {service["spec"].get("clusterIP", "").rsplit(".", 2)[0] for service in snapshot.all("Service")}
    is_listed = snapshot.has_read("Service") and (snapshot.has_read("Pod") or call.host.rsplit(".", 2)[0] in networks)
    if not is_listed or not (fault := _outdated_address(snapshot, call)):
        return None
    step = "It has probably resolved a name only once, as nginx does: restart it, or make it resolve names again."
    return f"it connects to {call.host}, which no Service or pod has", step, fault[2]


def _host_alias(snapshot: Snapshot, call: Call) -> _Fault | None:
    service = snapshot.find(call.service) if call.service else None
    for alias in call.pod["spec"].get("hostAliases") or ():
        if service and call.host in (alias.get("hostnames") or ()) and alias["ip"] != service["spec"].get("clusterIP"):
            cause = f"its hostAliases send {call.host} to {alias['ip']} instead of {call.service}"
            return cause, "Remove the entry from hostAliases.", network_failure(snapshot, call.pod, alias["ip"])
    return None


def _proxy(snapshot: Snapshot, call: Call) -> _Fault | None:
    service = snapshot.find(call.service) if call.service else None
    if not service or not service_port(service, call.port) or not any(map(is_ready, backends(snapshot, service))):
        return None
    for container in containers(call.pod):
        values = {name.lower(): value for name, value in environment(snapshot, container).items()}
        proxy = values.get("http_proxy", "")
        try:
            host = urlsplit(proxy if "//" in proxy else f"//{proxy}").hostname
        except ValueError:
            continue
        exempt = [entry.strip().lstrip("*.").partition(":")[0] for entry in values.get("no_proxy", "").split(",")]
        is_exempt = values.get("no_proxy") == "*" or any(f".{call.host}".endswith(f".{entry}") for entry in exempt)
        if host and host != call.host and not is_exempt and is_http(snapshot, call):
            cause = (
                f"its requests to {call.host} go to the proxy {host}: HTTP_PROXY is set, and NO_PROXY lacks that name"
            )
            return cause, f"Add {call.host} to NO_PROXY.", network_failure(snapshot, call.pod, host)
    return None
