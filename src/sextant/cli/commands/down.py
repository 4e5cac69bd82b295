"""``sextant down``: stop everything ``up`` started, containers too."""

import asyncio
from pathlib import Path

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cluster._shutdown import stop_cluster
from sextant.cluster.layout import Layout
from sextant.cluster.settings import load_settings, supervisor_pid
from sextant.foundation import exit_codes
from sextant.foundation._reporting import report_warning
from sextant.foundation.errors import SextantError, one_sentence

_ANSWER_SECONDS = 5


@click.command()
@data_dir_option
def down(data_dir: Path) -> int:
    """Stop the cluster and its containers on this machine. Its state stays in the data directory.

    \b
    Examples:
      sextant down
      sextant down --data-dir ./c
    """
    layout = Layout(data_dir.absolute())
    settings = load_settings(layout)
    if settings is None:
        click.echo(f"there is no cluster in {layout.root}", err=True)
        return exit_codes.OK
    if supervisor_pid(layout) is not None and not settings.joined and (layout.build_cache / "projects").exists():
        asyncio.run(_salvage_unkept_files(layout))
    stop_cluster(layout, settings)
    click.echo("the cluster is stopped", err=True)
    return exit_codes.OK


async def _salvage_unkept_files(layout: Layout) -> None:
    """Name the projects whose containers will start without their files, and ask the runtime for those."""
    from sextant._project.records import list_records
    from sextant.cluster.upgrade._affected import projects_with_unkept_files
    from sextant.cluster.wiring.remote import remote_endpoint
    from sextant.wire.http.messages import TransportError

    try:
        async with remote_endpoint(layout.kubeconfig).client("sextant") as client:
            projects = await asyncio.wait_for(projects_with_unkept_files(client), _ANSWER_SECONDS)
            if not projects:
                return
            from sextant._project.copy_back.salvaged import SalvagedFiles

            report_warning(f"0.2.0's containers will start again without their files: {', '.join(sorted(projects))}")
            for record in (one for one in await list_records(client) if one.name in projects):
                files = SalvagedFiles(client, record.name, record.namespace, layout, report_warning)
                if await files.request_existing():
                    click.echo(f"'sextant dev' will set aside what {record.name} wrote into its sources", err=True)
    except (SextantError, TransportError, OSError) as error:
        report_warning(f"not checked whether containers of 0.2.0 lose files: {one_sentence(error)}")
