"""Child processes and temporary directories that outlive neither their block nor this process, even after SIGKILL."""

import sys

from sextant._shared.foundation.children.unix import directory_holds

if sys.platform == "win32":
    from sextant._shared.foundation.children.windows import Child, foreground_group, started, temporary_directory
else:
    from sextant._shared.foundation.children.unix import Child, foreground_group, started, temporary_directory

__all__ = ["Child", "directory_holds", "foreground_group", "started", "temporary_directory"]
