"""``sextant kubeconfig``: print the path of the cluster's kubeconfig."""

from pathlib import Path

import click

from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.no_cluster import require_kubeconfig
from sextant._tools.cli.data_dir import data_dir_option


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
    require_kubeconfig(layout)
    if merge:
        from sextant._cluster.kubeconfig_merge import merge_cluster

        target = Path.home() / ".kube" / "config"
        context = merge_cluster(layout, target)
        click.echo(f"merged into {target}: context {context}", err=True)
    click.echo(str(layout.kubeconfig))
    return exit_codes.OK
