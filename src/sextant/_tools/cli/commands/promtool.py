"""``sextant promtool``: a shortcut for ``sextant run promtool``."""

from sextant._cluster.installed import installed
from sextant._tools.cli.registered import ProgramCommand

promtool = ProgramCommand("promtool", installed().get("program", "promtool"))
