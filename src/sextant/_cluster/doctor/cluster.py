"""The checks of a data directory's cluster: OCI runtime, proxies, ranges, the node's self-test and the builder."""

import asyncio
import json

from sextant._cluster import outbound
from sextant._cluster.doctor import trials
from sextant._cluster.doctor.builder import check_builder
from sextant._cluster.doctor.findings import Finding
from sextant._cluster.doctor.oci_runtime import check_oci_runtime
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.rootless.limits import expected_controllers, node_controllers, unenforced
from sextant._cluster.settings import load_settings, lock_holder, supervisor_pid
from sextant._shared.foundation.children.blocking import blocking_output
from sextant._shared.foundation.remedies import split_remedy


def check_cluster(layout: Layout) -> list[Finding]:
    return [*check_oci_runtime(layout), *_proxies(layout), *_network(layout), *check_builder(layout)]


def _proxies(layout: Layout) -> list[Finding]:
    """Check that the proxies which are saved with the cluster take connections."""
    up = to_type("up", "--restart", layout=layout)
    return [
        Finding(
            f"saved {name}",
            not failure,
            f"{url} cannot be reached: {failure}" if failure else f"{url} takes connections",
            f"start the proxy, or run '{name}=URL {up}'; an empty URL clears it",
            is_optional=True,
            failure="warning",
        )
        for name, url, failure in _probe_proxies(layout)
    ]


def _probe_proxies(layout: Layout) -> list[tuple[str, str, str]]:
    """Connect from the machine, and from the network of a running rootless node, where its pulls start.

    Both count, since the node's forwarder takes a connection even if the proxy behind it does not.
    """
    from_machine = asyncio.run(outbound.probe_proxies(layout))
    if not from_machine or (keeper := lock_holder(layout.keeper_lock)) is None:
        return from_machine
    from sextant._cluster.rootless.node import entering

    answer = blocking_output(*entering(keeper, ["proxies", str(layout.root.absolute())], trials.__name__))
    from_node = {name: f"{failure}, from the rootless node" for name, _, failure in json.loads(answer) if failure}
    return [(name, url, failure or from_node.get(name, "")) for name, url, failure in from_machine]


def _network(layout: Layout) -> list[Finding]:
    """Check the cluster of a data directory against the host's network, and read its node's self-test."""
    from sextant._cluster.rootless.uplink import lost_uplink
    from sextant._cluster.supervision.host_checks import host_conflicts

    if (settings := load_settings(layout)) is None:
        return []
    findings = [
        Finding(conflict.subject, False, conflict.cause, conflict.remedy, is_optional=True, failure="warning")
        for conflict in host_conflicts(layout, settings)
    ]
    if settings.node and supervisor_pid(layout) is not None:
        findings.append(_services(layout, settings.effective_node_name))
    if loss := lost_uplink(layout):
        findings.append(Finding("node's uplink", False, *loss, failure="failed"))
    if lock_holder(layout.keeper_lock) is not None:
        findings += _node_cgroups(layout)
    return findings


def _node_cgroups(layout: Layout) -> list[Finding]:
    """Check that a running rootless node has the cgroups that a new one would get."""
    loss = unenforced(node_controllers(layout))
    if loss in ("", unenforced(expected_controllers())):  # the check of the machine reports the latter
        return []
    remedy = f"run '{to_type('down', layout=layout)}', then '{to_type('up', layout=layout)}'"
    cause = f"{loss}, as the node started without them"
    return [Finding("node's cgroups", False, cause, remedy, is_optional=True, failure="warning")]


def _services(layout: Layout, node: str) -> Finding:
    from sextant._cluster.supervision.readiness import NotReadyError, ServiceNetworkError, check_service_network

    try:
        untested = asyncio.run(check_service_network(layout, node))
    except ServiceNetworkError as error:
        cause, remedy = split_remedy(str(error))
        return Finding("services", False, cause, remedy, failure="failed")
    except NotReadyError as error:
        untested = str(error)
    return Finding("services", not untested, untested or "tested from the pod network", "", True, "unknown")
