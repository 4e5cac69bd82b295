"""The links of /var/log/containers, from whose names log shippers learn a log's pod and container.

Upstream counterpart: kubelet's ``legacyLogSymlink``.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.kubernetes.node.cri import POD_NAME, POD_NAMESPACE, POD_UID

POD_LOGS = Path("/var/log/pods")
_MAX_STEM = 251  # a file name has at most 255 bytes


def links_directory(log_root: Path) -> Path:
    """Return the directory of the links to the logs below ``log_root``."""
    return log_root.with_name("containers")


def link_name(container: JSONMapping) -> str:
    """Return ``POD_NAMESPACE_CONTAINER-ID.log`` for a CRI Container."""
    labels = container["labels"]
    stem = f"{labels[POD_NAME]}_{labels[POD_NAMESPACE]}_{container['metadata']['name']}-{container['id']}"
    return f"{stem[:_MAX_STEM]}.log"


def link_log(log_root: Path, container: JSONMapping) -> None:
    """Link to the log of a CRI Container, by its path in pods. Does nothing if the log is missing or linked."""
    labels, metadata = container["labels"], container["metadata"]
    pod = f"{labels[POD_NAMESPACE]}_{labels[POD_NAME]}_{labels[POD_UID]}"
    log = Path(pod, metadata["name"], f"{metadata.get('attempt') or 0}.log")
    if (log_root / log).exists():
        links_directory(log_root).mkdir(exist_ok=True, mode=0o755)
        with contextlib.suppress(FileExistsError):
            (links_directory(log_root) / link_name(container)).symlink_to(POD_LOGS / log)


def existing_links(log_root: Path) -> set[Path]:
    return {link for link in links_directory(log_root).glob("*.log") if link.is_symlink()}


def sync_links(log_root: Path, links: set[Path], containers: Iterable[JSONMapping]) -> None:
    """Link the logs of ``containers``, and remove the other ``links``, which must have been listed before them."""
    stale = set(links)
    for container in containers:
        if (container.get("labels") or {}).keys() >= {POD_NAME, POD_NAMESPACE, POD_UID}:
            link = links_directory(log_root) / link_name(container)
            stale.discard(link)
            if link not in links:
                link_log(log_root, container)
    for link in stale:
        link.unlink(missing_ok=True)
