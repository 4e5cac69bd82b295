"""Gives a node's name to the holder of a join token, so that no two machines have valid certificates for it.

While no Node has the name, each request revokes the certificates of those before it. So an interrupted join can be
repeated, even by a worker without a machine key. Once the Node exists, only its machine gets further certificates.
"""

import re
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.node_epochs import read_record, write_epoch
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds import removed_nodes

MAX_RECORD_BYTES: Final = 512 << 10
"""A third of the largest stored object. Its managedFields repeat the names, and the last third is left to removals."""
_ENTRY_BYTES: Final = 24
"""The JSON of an entry with the longest epoch, without the name. So each name has room for its removal."""
_RETRY_SECONDS: Final = 30.0
_NODE_USER: Final = re.compile(rf"{removed_nodes.USER_PREFIX}([a-z0-9][a-z0-9.-]{{0,252}})")


class NameRefusedError(SextantError):
    """A join token gets no certificate for this name."""


def node_name(common_names: list[str]) -> str:
    match = _NODE_USER.fullmatch(",".join(common_names))
    if match is None:
        raise NameRefusedError("the subject needs one common name, of system:node: and a valid name for a Node")
    return match[1]


def name_in_use(name: str) -> str:
    return f"another machine is the node \"{name}\": give --node-name, or run 'sextant node remove {name}'"


async def give_out(client: RestClient, name: str) -> int:
    """Revoke the certificates of a name that no Node has, and return the epoch for the next one."""
    record = await read_record(client)
    epochs = removed_nodes.recorded_epochs(record)
    if name not in epochs and sum(len(known) + _ENTRY_BYTES for known in epochs) > MAX_RECORD_BYTES:
        raise NameRefusedError(
            f"the ConfigMap {removed_nodes.NAMESPACE}/{removed_nodes.CONFIG_MAP} has no room for further names: "
            "give a former node's name with --node-name, or delete the entries of machines that were wiped"
        )
    epoch = epochs.get(name, 0) + 1
    if epoch >= removed_nodes.DAMAGED:
        raise NameRefusedError(f"the record of this name is damaged: run 'sextant node remove {name}'")
    await write_epoch(client, record, name, epoch)
    return epoch


async def take_back(client: RestClient, name: str, epoch: int) -> None:
    """Undo ``give_out``, if no certificate has been issued with its ``epoch``. A later removal stays."""

    async def attempt() -> None:
        record = await read_record(client)
        if removed_nodes.recorded_epochs(record).get(name) == epoch:
            await write_epoch(client, record, name, epoch - 1)

    await retrying("restoring the name's epoch", attempt, client.clock, _RETRY_SECONDS)
