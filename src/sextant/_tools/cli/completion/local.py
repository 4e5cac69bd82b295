"""Completers of the names that this machine knows without a running cluster."""

from collections.abc import Iterable

import click


def systems(_: click.Context, incomplete: str) -> list[str]:
    from sextant._cluster.systems import systems as installed_systems

    return continued_list(incomplete, [system.name for system in installed_systems()])


def bundled_parts(_: click.Context, incomplete: str) -> list[str]:
    from sextant._cluster.bundled.parts import PARTS

    return continued_list(incomplete, [part.name for part in PARTS])


def snapshots(context: click.Context, _: str) -> Iterable[str]:
    from sextant._cluster.layout import Layout, default_data_dir
    from sextant._cluster.snapshots.catalog import snapshot_names

    return snapshot_names(Layout(context.params["data_dir"] or default_data_dir()))


def continued_list(incomplete: str, names: Iterable[str]) -> list[str]:
    """Continue a comma-separated list with each name that it lacks: ``a,`` becomes ``a,b`` and ``a,c``."""
    *chosen, _ = incomplete.split(",")
    return [",".join([*chosen, name]) for name in names if name not in chosen]
