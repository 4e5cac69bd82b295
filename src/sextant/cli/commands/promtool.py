"""``sextant promtool``: the program of that name, without ``run`` before it."""

from sextant.cli.installed import installed
from sextant.cli.registered import ProgramCommand

promtool = ProgramCommand("promtool", installed().get("program", "promtool"))
