"""A transport that shows the server's Warning headers on stderr, each text once."""

from sextant._shared.kube.client.warnings import Pairs, WarningReporter, print_warning
from sextant._shared.wire.http.messages import Transport

__all__ = ["Pairs", "WarningTransport"]


class WarningTransport(WarningReporter):
    """A transport wrapper that prints the Warning headers of responses."""

    def __init__(self, inner: Transport) -> None:
        super().__init__(inner, print_warning)
