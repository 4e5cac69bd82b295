"""``sextant promtool``: a shortcut for ``sextant run promtool``."""

from sextant.cli.registered import ProgramCommand
from sextant.cluster.installed import installed

promtool = ProgramCommand("promtool", installed().get("program", "promtool"))
