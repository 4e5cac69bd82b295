"""What only earlier releases' callers of the command line's modules need."""

import click

from sextant.cli.commands.run import run
from sextant.cli.commands.status import _readiness
from sextant.cluster.layout import Layout

NODE_PROGRAMS = {"runc": "runc", "nft": "nftables", "ip": "iproute2"}
ORIGINALS = {"etcd": ("run", "etcd"), "etcdctl": ("store",)}
etcd = run.get_command(click.Context(run), "etcd")
"""The command ``sextant run etcd``, which is a registered program today."""


def why_not_ready(layout: Layout) -> str:
    """Return why the running cluster is not ready, or "" if it is."""
    return _readiness(layout)[0]
