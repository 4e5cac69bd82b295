"""What a command says when its cluster is missing or stopped."""

from pathlib import Path

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation.files import presence
from sextant._tools.cli.linux_only import is_linux


def no_cluster(layout: Layout) -> str:
    return f"there is no cluster in {layout.root}: start one with '{to_type('up', layout=layout)}'"


def require_kubeconfig(layout: Layout) -> Path:
    """Return the cluster's kubeconfig, and raise if no cluster was ever started in the data directory."""
    if not presence.exists(layout.kubeconfig):
        raise click.ClickException(no_cluster(layout))
    return layout.kubeconfig


def require_data(layout: Layout) -> None:
    """Raise if the data directory is missing or empty. Whether a part of a cluster is lost is for the caller to say."""
    if not presence.entries(layout.root):
        raise click.ClickException(no_cluster(layout))


def note_if_stopped(error: Exception, layout: Layout, server: str) -> None:
    """Add the next step to a failure to reach ``server``, if that is the data directory's stopped cluster."""
    if not is_linux():
        return
    from sextant._cluster.settings import load_settings, supervisor_pid
    from sextant._shared.foundation.errors import SextantError

    try:
        settings = load_settings(layout)
        is_stopped = settings is not None and settings.leads_here(server) and supervisor_pid(layout) is None
    except OSError, SextantError:  # such as another user's cluster; the failure to connect is still the news
        return
    if is_stopped:
        error.add_note(f"the cluster in {layout.root} is stopped: start it with '{to_type('up', layout=layout)}'")
