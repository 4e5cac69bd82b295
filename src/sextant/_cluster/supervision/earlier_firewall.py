"""Puts the host's firewall into the state that 0.5.0 and earlier expect, before the cluster goes back to one of them.

They mark no packets, and take the rule for marked ones for their own. So pods would lose DNS and the API.
"""

import asyncio
import os
import re

from sextant._cluster.layout import Layout
from sextant._cluster.settings import POD_BRIDGE, load_settings
from sextant._cluster.supervision.upgrade_journal import Build, own_build
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.reporting import report_warning

_LAST_RELEASE_WITHOUT_MARKS = (0, 5)


def prepare_firewall_for(layout: Layout, build: Build | None) -> None:
    """Have the firewall accept unmarked packets, unless ``build`` is known to mark them. The node must have stopped.

    A failure is a warning, since it must not keep a broken build running.
    """
    if os.geteuid() != 0 or (build and _marks_packets(build)):  # a rootless node has a network of its own
        return
    try:
        if (settings := load_settings(layout)) and settings.node:
            asyncio.run(_accept_unmarked())
    except (OSError, SextantError) as error:
        remedy = "stop the cluster with this version, which removes its rules, and start the earlier one"
        report_warning(f"the machine's firewall may keep pods from DNS and the API ({one_sentence(error)}): {remedy}")


def _marks_packets(build: Build) -> bool:
    version = re.match(r"(\d+)\.(\d+)", build.release)
    is_later = version is not None and (int(version[1]), int(version[2])) > _LAST_RELEASE_WITHOUT_MARKS
    return is_later or build.fingerprint == own_build().fingerprint


async def _accept_unmarked() -> None:
    # The supervisor imports this module, and otherwise needs none of these.
    from sextant._shared.kube.kinds.docker_networks import BRIDGES
    from sextant._systems.containers.runtime.net.hostfirewall import accept_unmarked
    from sextant._systems.kubernetes.node.net.tunnel import LINK, NODES_LINK

    for link in (POD_BRIDGE, BRIDGES, LINK, NODES_LINK):
        await accept_unmarked(link)
