"""How the kubelet API refuses."""


class RequestError(Exception):
    """Refused, with an HTTP status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
