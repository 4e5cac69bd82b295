"""Tells the console, which cannot read Compose files, of services that were created without a writable mount."""

from sextant._compose.definition import Choice, load_definition
from sextant._project.records import Record
from sextant._project.workloads.requirements import problems_of_existing
from sextant.api._projects import MISSING_MOUNTS_ANNOTATION
from sextant.apimachinery import meta
from sextant.client._projects import WORKLOAD_TYPES, list_services
from sextant.client.rest import RestClient


async def mark_missing_mounts(client: RestClient, record: Record) -> None:
    """Annotate a project's services that lack such a mount, and no others."""
    if not (services := await list_services(client, record.name, record.namespace)):
        return
    definition = load_definition(Choice(record.compose_files, record.compose_name, record.folder, profiles=["*"]))
    assert definition is not None, "its files are named"
    for service in services:
        workload = service.workload
        problems = "; ".join(problems_of_existing(definition.model, definition.boundary, [service])) or None
        if problems != meta.annotations(workload).get(MISSING_MOUNTS_ANNOTATION):
            patch = {"metadata": {"annotations": {MISSING_MOUNTS_ANNOTATION: problems}}}
            await client.patch(WORKLOAD_TYPES[workload["kind"]], meta.name(workload), patch, record.namespace)
