"""The console's configuration."""

from msgspec import Struct

from sextant._shared.foundation.path_access import OutputDirectory


class ConsoleConfig(Struct, frozen=True, forbid_unknown_fields=True):
    """Where the console listens, and the base URLs of the systems that it shows. An empty URL leaves one out."""

    port: int = 0
    """The port on 127.0.0.1; 0 picks a free one."""
    directory: OutputDirectory[str] = ""
    """An existing directory for the Unix socket at which ``sextant console`` asks for sign-in links."""
    prometheus: str = ""
    traces: str = ""
    mesh: str = ""
    models: str = ""
    descriptor: int = -1
    """The file descriptor of an inherited listening socket, which is used instead of ``port``."""
