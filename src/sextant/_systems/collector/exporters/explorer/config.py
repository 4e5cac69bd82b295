"""The configuration of ``explorer``."""

from typing import Final

from sextant._shared.foundation.path_access import NoAccess, OutputDirectory
from sextant._systems.collector.component import Duration
from sextant._systems.collector.net.config import HTTPServerConfig

_THREE_DAYS: Final = Duration(72 * 3600)


class ExplorerConfig(HTTPServerConfig, frozen=True):
    """Configuration of the ``explorer`` exporter: the store's location, the UI's endpoint and the retention limits."""

    endpoint: str = "localhost:16686"
    directory: OutputDirectory[str] = ""
    max_size_mib: int = 256
    retention: Duration = _THREE_DAYS
    private_socket: NoAccess[str] = ""
    show_injected: bool = False
    share_size: bool = True
    hide_java_agents: bool = False

    def __post_init__(self) -> None:
        if not self.directory:
            raise ValueError("directory must be non-empty")
        if self.max_size_mib < 1:
            raise ValueError(f"max_size_mib must be at least 1, got {self.max_size_mib}")
        if self.retention <= 0:
            raise ValueError("retention must be greater than zero")
