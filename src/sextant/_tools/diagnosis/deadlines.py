"""How long a diagnosis waits for what a node must answer: logs, and connections to ports."""

from collections.abc import Awaitable, Callable
from http import HTTPStatus

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import TransportError

SHORT_SECONDS = 10.0


class NodeDeadline:
    """Gives each request ``seconds`` while answers come. From a timeout until the next answer, requests get little.

    So a busy node is waited for, and one that hangs does not cost the long wait for each of its pods.
    """

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._is_stalled = False

    async def run[Result](self, request: Callable[[float], Awaitable[Result]]) -> Result:
        """Call ``request`` with its timeout. The API server's own timeout becomes a ``TimeoutError`` too."""
        try:
            result = await request(min(self._seconds, SHORT_SECONDS) if self._is_stalled else self._seconds)
        except (TimeoutError, StatusError, TransportError) as error:
            if not _is_timeout(error):
                raise
            self._is_stalled = True
            raise TimeoutError("the node has not answered in time") from error
        self._is_stalled = False
        return result


def _is_timeout(error: Exception) -> bool:
    if isinstance(error, StatusError):
        return error.code == HTTPStatus.GATEWAY_TIMEOUT
    return isinstance(error, TimeoutError) or isinstance(error.__cause__, TimeoutError)
