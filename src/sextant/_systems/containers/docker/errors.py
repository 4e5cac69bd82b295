"""The Engine API's errors, by HTTP status. Upstream counterpart: moby's ``errdefs``."""

from sextant._shared.foundation.errors import SextantError


class DockerError(SextantError):
    """A failed request. The client gets ``status`` and the message."""

    status = 500


class NotModifiedError(DockerError):
    """The object is in the requested state already."""

    status = 304


class InvalidParameterError(DockerError):
    """The request is malformed, or has a setting that cannot be honoured."""

    status = 400


class UnauthorizedError(DockerError):
    """A registry has refused the credentials."""

    status = 401


class ForbiddenError(DockerError):
    """The operation is not allowed on this object, or for this client."""

    status = 403


class NotFoundError(DockerError):
    """No object has this name or ID."""

    status = 404


class ConflictError(DockerError):
    """The name is taken, or the object's state does not allow the operation."""

    status = 409


class LockedError(DockerError):
    """Other containers must stop first. Only a client that has offered to stop them gets this."""

    status = 423


class UnsupportedError(DockerError):
    """The request needs a part of Docker that Sextant lacks."""

    status = 501


class UnavailableError(DockerError):
    """Something that the request needs does not run."""

    status = 503
