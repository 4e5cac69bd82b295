"""What only earlier releases' callers of the cluster's wiring need."""

import os

from sextant.cluster.ha.shared_keys import _TOKEN
from sextant.cluster.sdnotify import Notifier


def tell_systemd(state: str) -> None:
    """Send one sd_notify(3) message to the service manager that the environment names."""
    Notifier(os.environ.get("NOTIFY_SOCKET", "")).send(state)


def is_control_plane_token(text: str) -> bool:
    return _TOKEN.fullmatch(text) is not None
