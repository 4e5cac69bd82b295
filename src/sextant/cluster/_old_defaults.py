"""The defaults of release 0.1.0, which a cluster keeps if that release, or an earlier one, made it.

Release 0.2.0 changed some defaults on which a cluster's workloads and scripts can depend. ``ClusterSettings.defaults``
names the release whose defaults apply, and ``up --defaults`` changes it. See docs/reference/old-defaults.md.
"""

from typing import Final

import msgspec

OLD_DEFAULTS: Final = "0.1.0"
CURRENT_DEFAULTS: Final = "0.2.0"


def is_of_old_release(saved_settings: bytes) -> bool:
    """Whether 0.1.0 or an earlier release wrote this ``run/cluster.json``. Later ones name the cluster's range."""
    return "cluster_cidr" not in msgspec.json.decode(saved_settings)
