"""The names of ``projects`` that an unchanged ``compose up`` needs, which has no time to import the rest."""

import re
import unicodedata

PROJECT_LABEL = "sextant.dev/project"
HOME_LABEL = "sextant.dev/project-namespace"
"""A label with the project's namespace, which finds those of its objects that are in other namespaces."""
ONE_OFF_LABEL = "sextant.dev/one-off"
"""On a pod of ``compose run``: the workload that it is a copy of."""
EXTERNAL_ANNOTATION = "sextant.dev/external"
"""On a claim, ``true`` or ``false``: whether it is an ``external`` volume, which is never deleted with its project."""
WRITABLE_FOR_SYNC_ANNOTATION = "sextant.dev/writable-for-sync"
"""On a workload, if ``true``: ``dev`` makes a read-only root file system writable, so that it can sync files."""
DISPOSABLE_ANNOTATION = "sextant.dev/disposable"
"""On the claim of an anonymous volume that only ``compose`` has deployed. ``dev`` applies it without, for good.

On the PersistentVolume that it leaves behind: the claim's UID.
"""
VOLUME_ANNOTATION = "sextant.dev/compose-volume"
"""On the claim of a named volume: Docker's name for it, such as ``shop_db_data``."""
_MAX_NAME_LENGTH = 50  # a Service's 63, less room for suffixes


def resource_name(text: str) -> str:
    """Return a folder's name as an RFC 1035 label, which is valid for an image, a Deployment and a Service."""
    plain = unicodedata.normalize("NFKD", text).encode("ascii", "ignore").decode().lower()
    name = re.sub(r"[^a-z0-9]+", "-", plain).strip("-")
    return (name if name[:1].isalpha() else f"app-{name}")[:_MAX_NAME_LENGTH].rstrip("-")
