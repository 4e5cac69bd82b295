"""The window of one release: a running cluster upgrades from the previous release only, and goes back only to it.

A stopped cluster of any release starts on this one, but the only way back from such a jump is a backup.
"""

import re
from typing import Final

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.upgrade_journal import Build
from sextant._shared.foundation.errors import SextantError

PREVIOUS_RELEASE: Final = "0.5.0"
"""The last release before this code. A build between two releases has the version of the first, so it passes too."""


def is_in_window(build: Build) -> bool:
    """Whether a build is known to be of the previous release, or later."""
    return _major_and_minor(build.release) >= _major_and_minor(PREVIOUS_RELEASE)


def require_live_upgrade_from(layout: Layout, running: Build) -> None:
    """Raise ``SextantError`` unless this code can take over the processes and containers of the build ``running``."""
    if is_in_window(running):
        return
    down, backup = to_type("down", layout=layout), to_type("backup", "FILE", layout=layout)
    raise SextantError(
        f"the cluster runs {_name_of(running)}, and a running cluster upgrades only from {PREVIOUS_RELEASE} or later; "
        f"nothing was changed. Run '{down}' first, then '{backup}', since that backup is the only way back, "
        f"and then '{to_type('up', '--detach', layout=layout)}'"
    )


def require_way_back_to(earlier: Build) -> None:
    """Raise ``SextantError`` unless the build ``earlier`` can go on with what this code has stored."""
    if not is_in_window(earlier):
        raise SextantError(
            f"the cluster came from {_name_of(earlier)}, and goes back only to {PREVIOUS_RELEASE} or later; "
            "nothing was changed. To go back, install that release, and restore a backup from before the upgrade"
        )


def _major_and_minor(release: str) -> tuple[int, int]:
    found = re.match(r"(\d+)\.(\d+)", release)
    return (int(found[1]), int(found[2])) if found else (0, 0)


def _name_of(build: Build) -> str:
    return f"release {build.release}" if build.release else "a release that has not recorded its version"
