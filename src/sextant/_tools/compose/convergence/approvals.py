"""Asks for a plan's approvals with the command's flags."""

from collections.abc import Collection

from sextant._tools.compose.configs.approval import approve, approve_unasked
from sextant._tools.compose.configs.plans import ProjectPlan
from sextant._tools.compose.engine.project import Project


def approve_services(project: Project, plan: ProjectPlan, services: Collection[str]) -> None:
    owners = _foreign_owners(project, plan)
    if approve_unasked(plan, services, project.engine, owners):
        return
    from sextant._shared.kube.client.kubeconfig import load

    server = load([project.layout.kubeconfig]).client_config().server
    approve(plan, services, project.trust, server, project.engine, project.output.progress, owners=owners)


def _foreign_owners(project: Project, plan: ProjectPlan) -> dict[str, str]:
    if not (claims := [volume.claim for volume in plan.volumes.values() if volume.is_external]):
        return {}
    from sextant._tools.compose.convergence.cluster.claims import foreign_owners

    return foreign_owners(project, claims)
