"""Names, before an upgrade starts, the objects that the new version will treat differently.

As a program, it does so afterwards for a cluster that was stopped. Its argument is the data directory.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from sextant._cluster.bundled.parts import CLUSTER_DNS
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.supervision import deferred_check
from sextant._cluster.supervision.object_warnings import MESH_CONFIG, closed_ingresses, mesh_config_refusal
from sextant._cluster.systems import chosen
from sextant._cluster.upgrade.changed_workloads import open_volumes, unenforced_limits, unfiltered_services
from sextant._cluster.upgrade.lost_exemptions import lost_destinations, lost_ports
from sextant._cluster.upgrade.stopped_traffic import (
    policies_without_dns,
    routes_with_fewer_retries,
    unserved_ingresses,
    users_of_port_services,
)
from sextant._cluster.wiring.remote import remote_endpoint
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.reporting import report_result, report_warning
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

_ANSWER_SECONDS = 20.0
_MESH_SUBJECT = "the MeshConfig"

type Check = Callable[[RestClient], Awaitable[list[str]]]
"""Returns a sentence for each change: the objects, what will differ, and the remedy."""


@dataclass(frozen=True, slots=True)
class Effects:
    """What the checks have found."""

    changes: dict[str, list[str]] = field(default_factory=dict)
    """The sentences of each check that has run, by its subject."""
    failures: dict[str, str] = field(default_factory=dict)
    """Why each other check has failed, by its subject."""

    @property
    def stops_mesh(self) -> bool:
        return bool(self.changes.get(_MESH_SUBJECT))

    def warnings(self) -> list[str]:
        lines = [line for sentences in self.changes.values() for line in sentences]
        for subject, cause in self.failures.items():
            lines.append(f"not checked whether the upgrade affects {subject}: {cause}")
        return lines


def report_affected(layout: Layout, settings: ClusterSettings) -> Effects:
    """Warn of each object of the running cluster that the upgrade affects. A worker leaves that to its cluster."""
    effects = Effects() if settings.joined else asyncio.run(_ask_cluster(layout, settings))
    for line in effects.warnings():
        report_warning(line)
    return effects


def defer_affected(layout: Layout, settings: ClusterSettings) -> None:
    """Have the next start of a stopped cluster warn of these objects."""
    if not settings.joined:
        deferred_check.defer(layout)
        report_warning("objects that this version treats differently were not looked for: the next start names them")


async def _ask_cluster(layout: Layout, settings: ClusterSettings) -> Effects:
    client = remote_endpoint(layout.kubeconfig).client("sextant")
    try:
        return await _run_checks(client, _checks(layout, settings))
    finally:
        await client.close()


def _checks(layout: Layout, settings: ClusterSettings) -> dict[str, Check]:
    checks: dict[str, Check] = {
        "exemptions from the port policy": partial(lost_ports, layout=layout),
        "exemptions from the egress policy": lost_destinations,
        "the Services of published ports": users_of_port_services,
        "Compose services under dev": unfiltered_services,
    }
    if settings.node:
        checks["linked volumes"] = partial(open_volumes, layout=layout)
        checks["memory limits"] = partial(unenforced_limits, layout=layout)
    if any(system.name == "mesh" for system in chosen(settings)):
        checks |= {_MESH_SUBJECT: _refused_mesh_config, "hosts and their TLS Secrets": unserved_ingresses}
        checks["Ingresses' annotations"] = partial(closed_ingresses, verb="will answer")
        checks["HTTPRoutes"] = routes_with_fewer_retries
    if CLUSTER_DNS not in settings.disabled:
        checks["NetworkPolicies"] = policies_without_dns
    return checks


async def _run_checks(client: RestClient, checks: Mapping[str, Check]) -> Effects:
    effects = Effects()
    for subject, check in checks.items():
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                effects.changes[subject] = await check(client)
        except (SextantError, TransportError, OSError) as error:
            effects.failures[subject] = one_sentence(error)
    return effects


async def _refused_mesh_config(client: RestClient) -> list[str]:
    refusal = await mesh_config_refusal(client)
    return [f"ConfigMap {MESH_CONFIG} will keep the mesh from starting: {refusal}"] if refusal else []


def _main(layout: Layout) -> int:
    effects = asyncio.run(_ask_cluster(layout, load_settings(layout) or ClusterSettings()))
    for line in effects.warnings():
        report_result(line)
    return int(bool(effects.failures))


if __name__ == "__main__":
    sys.exit(_main(Layout(Path(sys.argv[1]))))
