"""How pods' output is told apart from other log records, between the ``pod_logs`` receiver and the explorer.

Any sender can write the scope's name, so it only says that records are confidential. That they really are what the
kubelet wrote is proved by the payload's client, an object that no request can produce.
"""

from typing import Final

from sextant._systems.collector.pdata.payload import Client

SCOPE: Final = "sextant.dev/pod_logs"
READER: Final = Client(auth={"reader": SCOPE})
"""The client of the receiver's payloads. Compare it by identity."""
