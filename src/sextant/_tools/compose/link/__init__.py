"""What a link named ``docker`` does beside ``compose``: the verbs that address Compose's containers and volumes.

They read no Compose file, and find their targets by name among all projects of the local cluster, in either form, and
then among the engine's other containers. Whatever else is asked for goes to Docker's own client.
"""

from typing import TYPE_CHECKING

from sextant._tools.compose.lazy import submodule_importer

__all__ = ["containers", "streams", "system", "volumes"]

if TYPE_CHECKING:
    from sextant._tools.compose.link import containers, streams, system, volumes
else:
    __getattr__ = submodule_importer(__name__, __all__)
