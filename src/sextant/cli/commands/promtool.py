"""``sextant promtool``: the program of that name, without ``run`` before it."""

from sextant.cli.registered import ProgramCommand
from sextant.cluster.installed import installed

promtool = ProgramCommand("promtool", installed().get("program", "promtool"))
