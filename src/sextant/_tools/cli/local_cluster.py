"""Tells whether an API server is that of a cluster on this machine, whose other systems have known addresses."""

import os

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._tools.cli.linux_only import is_linux


def running_settings(layout: Layout, server: str) -> ClusterSettings | None:
    """Return the settings of the data directory's cluster if it runs, is the user's own, and serves ``server``."""
    if not is_linux():
        return None
    if not os.access(layout.supervisor_lock, os.R_OK | os.W_OK) or supervisor_pid(layout) is None:
        return None
    settings = load_settings(layout)
    return settings if settings and settings.leads_here(server) else None
