"""Configuration of the ``pod_logs`` receiver."""

import msgspec

from sextant._shared.foundation.path_access import OutputDirectory, ReadPath
from sextant._systems.collector.cluster import ClusterAccess
from sextant._systems.collector.component import Duration


class PodLogsConfig(ClusterAccess, frozen=True):
    """Configuration of the ``pod_logs`` receiver."""

    log_directories: ReadPath[list[str]] = msgspec.field(default_factory=list)
    """The kubelets' pod log directories on this machine."""
    local_nodes: list[str] = msgspec.field(default_factory=list)
    """The nodes that those belong to. The logs of all other nodes' pods are followed through the API."""
    directory: OutputDirectory[str] = ""
    """Where the read positions are kept."""
    exclude_namespaces: list[str] = msgspec.field(default_factory=list)
    poll_interval: Duration = Duration(1)
    flush_interval: Duration = Duration(0)
    """How long running containers' records may wait for a full batch or for a search of the explorer."""

    def __post_init__(self) -> None:
        if not self.directory:
            raise ValueError("directory must be non-empty")
        if self.poll_interval <= 0:
            raise ValueError("'poll_interval' must be positive")
