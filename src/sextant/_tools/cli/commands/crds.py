"""``sextant crds``: print the CRDs of the kinds that the API server serves without them."""

import click

from sextant._cluster.bundled.kinds import SYSTEM_KINDS
from sextant._shared.foundation.formats import yamlio


@click.command()
@click.argument("systems", nargs=-1, required=True, type=click.Choice([kinds.system for kinds in SYSTEM_KINDS]))
def crds(systems: tuple[str, ...]) -> None:
    """Print the CRDs of bundled systems, for 'sextant apply -f -'.

    By default, a cluster serves a system's kinds without them once the system has run. Apply them for a program that
    looks for the CRD itself.

    \b
    Examples:
      sextant crds mesh | sextant apply -f -
    """
    definitions = [crd for kinds in SYSTEM_KINDS if kinds.system in systems for crd in kinds.definitions()]
    click.echo(yamlio.dump_all(definitions), nl=False)
