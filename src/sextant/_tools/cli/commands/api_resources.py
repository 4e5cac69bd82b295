"""``sextant api-resources``: the types that the server knows."""

from typing import TYPE_CHECKING

import click

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options
from sextant._tools.cli.tables import format_table

if TYPE_CHECKING:
    from sextant._shared.kube.client.discovery import APIResource


@click.command("api-resources", cls=ResourceCommand)
@click.option("--api-group", default=None, help="Only resources in this API group; '' is the core group.")
@click.option(
    "--namespaced", type=bool, default=None, help="Only namespaced (true) or cluster-scoped (false) resources."
)
@output_option("wide", "name", default=None)
@click.option("--no-headers", is_flag=True, help="Do not print headers.")
@connection_options
def api_resources(
    api_group: str | None, namespaced: bool | None, output: str | None, no_headers: bool, connection: Connection
) -> int:
    """List the API resources that the server supports.

    \b
    Examples:
      sextant api-resources
      sextant api-resources --api-group=apps -o wide
    """
    from sextant._tools.cli.kubectl import session

    async def work(opened: session.Session) -> int:
        mapper = await opened.discovery.mapper()
        found = [
            resource
            for resource in mapper.preferred()
            if (api_group is None or resource.type.group == api_group)
            and (namespaced is None or resource.type.namespaced == namespaced)
        ]
        found.sort(key=lambda one: (one.type.group, one.type.plural))
        if output in DOCUMENT_FORMATS:
            head = {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": ""}
            print_document(output, {**head, "resources": [_as_kubectl_prints(resource) for resource in found]})
            return exit_codes.OK
        if output == "name":
            click.echo("\n".join(resource.type.group_resource for resource in found))
            return exit_codes.OK
        header = ["NAME", "SHORTNAMES", "APIVERSION", "NAMESPACED", "KIND"]
        rows = [
            [
                resource.type.plural,
                ",".join(resource.short_names),
                resource.type.api_version,
                str(resource.type.namespaced).lower(),
                resource.type.kind,
            ]
            for resource in found
        ]
        if output == "wide":
            header += ["VERBS", "CATEGORIES"]
            rows = [
                [*row, ",".join(sorted(one.verbs)), ",".join(one.categories)]
                for row, one in zip(rows, found, strict=True)
            ]
        click.echo(format_table([] if no_headers else header, rows))
        return exit_codes.OK

    return session.run(connection, work)


def _as_kubectl_prints(resource: APIResource) -> dict[str, object]:
    return {
        "name": resource.type.plural,
        "singularName": resource.singular,
        "namespaced": resource.type.namespaced,
        "group": resource.type.group,
        "version": resource.type.version,
        "kind": resource.type.kind,
        "verbs": sorted(resource.verbs),
        "shortNames": list(resource.short_names),
        "categories": list(resource.categories),
    }
