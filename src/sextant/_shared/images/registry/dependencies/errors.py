"""The refusals of the dependency proxy."""

from sextant._shared.foundation.errors import SextantError


class ProxyError(SextantError):
    """A request for a dependency cannot be served. The message is the response's text, which ``go`` prints."""

    status = 502


class MissingError(ProxyError):
    """There is no such package, version or file."""

    status = 404


class DeniedError(ProxyError):
    """A rule denies the dependency. Unlike 404, this status does not send ``go`` on to its next proxy."""

    status = 403


class ChecksumError(ProxyError):
    """What the upstream has sent is not what its checksum says."""
