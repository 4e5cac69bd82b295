"""``sextant kubeconfig``: print the path of the cluster's kubeconfig."""

from pathlib import Path

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.foundation import exit_codes


@click.command()
@data_dir_option
@click.option(
    "--merge",
    is_flag=True,
    help="Merge it into ~/.kube/config under a unique name, and make it the current context.",
)
def kubeconfig(data_dir: Path, merge: bool) -> int:
    """Print the path of the cluster's kubeconfig.

    \b
    Examples:
      export KUBECONFIG=$(sextant kubeconfig)
      sextant kubeconfig --merge
    """
    layout = Layout(data_dir.absolute())
    if not layout.kubeconfig.exists():
        raise click.ClickException(
            f"there is no cluster in {layout.root}: start one with '{to_type('up', layout=layout)}'"
        )
    if merge:
        from sextant.cluster.kubeconfig_merge import merge_cluster

        target = Path.home() / ".kube" / "config"
        context = merge_cluster(layout, target)
        click.echo(f"merged into {target}: context {context}", err=True)
    click.echo(str(layout.kubeconfig))
    return exit_codes.OK
