"""Names, before an upgrade starts, what will behave differently although the cluster keeps its defaults.

As a program, it does so afterwards for a cluster that was stopped. Its arguments are the data directory and the origin.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from sextant.api._projects import PROJECT_LABEL
from sextant.api.docker_annotations import KEEP_FILES
from sextant.apimachinery import meta
from sextant.client.resources import DEPLOYMENTS, PODS
from sextant.client.rest import RestClient, Selection
from sextant.cluster._old_defaults import is_of_old_release
from sextant.cluster.bundled.parts import CLUSTER_DNS
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, load_settings
from sextant.cluster.supervision import _deferred_check
from sextant.cluster.supervision._object_warnings import MESH_CONFIG, mesh_config_refusal, unenforced_restrictions
from sextant.cluster.systems import chosen
from sextant.cluster.upgrade._lost_exemptions import lost_destinations, lost_ports
from sextant.cluster.upgrade._stopped_traffic import policies_without_dns, unserved_ingresses
from sextant.cluster.wiring.remote import remote_endpoint
from sextant.foundation._reporting import report_result, report_warning
from sextant.foundation.errors import SextantError, one_sentence
from sextant.wire.http.messages import TransportError

_ANSWER_SECONDS = 20.0
_WILL_CLOSE = "will answer 503 until you remove a restriction"
_WILL_NOT_START = "will keep the mesh from starting"
_NOT_CHECKED = "not checked whether the upgrade affects"

Check = Callable[[RestClient], Awaitable[list[str]]]
"""Returns a sentence for each change: the objects, what will differ, and the remedy."""


class Outages(NamedTuple):
    """The effects that stop an upgrade before it begins."""

    closes_ingress: bool
    """Whether an Ingress may be closed: one will be, or they could not be listed."""
    stops_mesh: bool


def report_affected(layout: Layout, settings: ClusterSettings) -> Outages:
    """Warn of each object of the running cluster that the upgrade affects. A worker leaves that to its cluster."""
    origin = _origin(layout, settings)
    lines = asyncio.run(_ask_cluster(layout, origin)) if origin else []
    for line in lines:
        report_warning(line)
    return Outages(
        closes_ingress=any(_WILL_CLOSE in line or line.startswith(f"{_NOT_CHECKED} Ingresses") for line in lines),
        stops_mesh=any(_WILL_NOT_START in line for line in lines),
    )


def defer_affected(layout: Layout, settings: ClusterSettings) -> None:
    """Have the next start of a stopped cluster warn of these objects."""
    if origin := _origin(layout, settings):
        _deferred_check.defer(layout, origin)
        report_warning("objects that this version treats differently were not looked for: the next start names them")


def _origin(layout: Layout, settings: ClusterSettings) -> str:
    """Return which release the cluster comes from, or "" if this machine has nothing to check."""
    if settings.joined or not layout.cluster_file.exists():
        return ""
    return "0.1.0" if is_of_old_release(layout.cluster_file.read_bytes()) else "later"


async def _ask_cluster(layout: Layout, origin: str) -> list[str]:
    client = remote_endpoint(layout.kubeconfig).client("sextant")
    try:
        return await find_affected(client, _checks(layout, is_from_0_1=origin == "0.1.0"))
    finally:
        await client.close()


def _checks(layout: Layout, *, is_from_0_1: bool) -> dict[str, Check]:
    settings = load_settings(layout) or ClusterSettings()
    checks: dict[str, Check] = {
        **(_FROM_0_1 if is_from_0_1 else _FROM_LATER),
        "exemptions from the port policy": partial(lost_ports, layout=layout, is_from_0_1=is_from_0_1),
        "exemptions from the egress policy": partial(lost_destinations, is_from_0_1=is_from_0_1),
    }
    if any(system.name == "mesh" for system in chosen(settings)):
        checks |= {"the MeshConfig": _refused_mesh_config, "hosts and their TLS Secrets": unserved_ingresses}
    if CLUSTER_DNS not in settings.disabled:
        checks["NetworkPolicies"] = policies_without_dns
    return checks


async def find_affected(client: RestClient, checks: Mapping[str, Check] | None = None) -> list[str]:
    """Run the checks, by default those for an upgrade from 0.1.0."""
    lines = []
    for subject, check in (checks or _FROM_0_1).items():
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                lines += await check(client)
        except (SextantError, TransportError, OSError) as error:
            lines.append(f"{_NOT_CHECKED} {subject}: {one_sentence(error)}")
    return lines


async def _refused_mesh_config(client: RestClient) -> list[str]:
    refusal = await mesh_config_refusal(client)
    return [f"ConfigMap {MESH_CONFIG} {_WILL_NOT_START}: {refusal}"] if refusal else []


async def _dev_projects(client: RestClient) -> list[str]:
    deployments = (await client.list(DEPLOYMENTS, ""))["items"]
    projects = {meta.labels(deployment).get("sextant.dev/project", "") for deployment in deployments} - {""}
    if not projects:
        return []
    change = (
        "the next 'sextant dev' follows a Compose file's overrides, volumes and builds, and rebuilds after each edit "
        "unless it has BusyBox and the right to pods/exec"
    )
    return [f"projects {', '.join(sorted(projects))}: {change}"]


async def projects_with_unkept_files(client: RestClient) -> set[str]:
    """Return those with synced containers of 0.2.0, whose files end with their processes."""
    projects = set()
    for pod in (await client.list(PODS, "", selection=Selection(labels=PROJECT_LABEL)))["items"]:
        annotations = meta.annotations(pod)
        if KEEP_FILES not in annotations and any(key.startswith("sync.sextant.dev/") for key in annotations):
            projects.add(meta.labels(pod)[PROJECT_LABEL])
    return projects


async def _unkept_files(client: RestClient) -> list[str]:
    projects = await projects_with_unkept_files(client)
    risk = (
        "its containers lose their files when they or the cluster stop. "
        "If it has no Dockerfile, run 'sextant dev' after the upgrade, which copies them to its folder"
    )
    return [f"project {project}: {risk}" for project in sorted(projects)]


async def _annotated_ingresses(client: RestClient, *, is_from_0_1: bool = True) -> list[str]:
    from sextant.mesh.model.ingress import is_nginx_class
    from sextant.mesh.model.ingress_annotations import PREFIX

    lines = []
    for ingress, reasons in await unenforced_restrictions(client):
        if is_from_0_1 and is_nginx_class(ingress):
            continue  # it stays unserved
        if reasons:
            lines.append(f"{ingress.origin} {_WILL_CLOSE}: {'; '.join(reasons)}")
        elif is_from_0_1 and any(key.startswith(PREFIX) for key in ingress.annotations):
            lines.append(f"{ingress.origin}: its annotations {PREFIX}* will take effect; remove those that should not")
    return lines


_FROM_0_1: dict[str, Check] = {"Ingresses": _annotated_ingresses, "projects of 'sextant dev'": _dev_projects}
_FROM_LATER: dict[str, Check] = {
    "Ingresses": partial(_annotated_ingresses, is_from_0_1=False),
    "containers' files": _unkept_files,
}


def _main(layout: Layout, origin: str) -> int:
    lines = asyncio.run(_ask_cluster(layout, origin))
    for line in lines:
        report_result(line)
    return int(any(line.startswith(_NOT_CHECKED) for line in lines))


if __name__ == "__main__":
    sys.exit(_main(Layout(Path(sys.argv[1])), sys.argv[2]))
