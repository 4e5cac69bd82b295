"""The interface of ``sextant.moved``, which held the tables and the hook in earlier releases."""

from sextant import compat
from sextant.compat import install, members, names
from sextant.compat.modules import MOVED
from sextant.compat.resolver import OldModuleLoader

__all__ = ["MOVED", "RENAMED", "MovedModules", "install"]

RENAMED = names.RENAMED | members.RENAMED_MEMBERS


class MovedModules(compat.MovedModules, OldModuleLoader):
    """The finder and the loader in one."""
