"""``logs``."""

import re
from dataclasses import dataclass
from typing import Annotated

from sextant._tools.compose.backend import Container, History
from sextant._tools.compose.dispatch import open_project
from sextant._tools.compose.errors import NotRunningError, RefusalError
from sextant._tools.compose.flags import Flag, Index, NoColor, NoLogPrefix, Services, Since, Until, parse_time
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.settings import Command, Settings

_COMEBACK_SECONDS = 3.0


@dataclass(frozen=True, kw_only=True)
class HistoryOptions:
    """The flags that ``docker logs`` has too."""

    follow: Annotated[bool, Flag("-f --follow", "Go on until the containers have ended.")] = False
    tail: Annotated[str, Flag("-n --tail", "Only the last lines of each container.", "NUMBER")] = "all"
    since: Since = ""
    until: Until = ""
    timestamps: Annotated[bool, Flag("-t --timestamps", "Print the time of each line.")] = False

    def history(self) -> History:
        if not re.fullmatch(r"all|-1|[0-9]{1,9}", self.tail):
            raise RefusalError(f'invalid argument "{self.tail}" for "--tail" flag: it is a number, or all')
        tail = int(self.tail) if self.tail.isdecimal() else None
        return History(tail, parse_time(self.since), parse_time(self.until), self.timestamps)


@dataclass(frozen=True, kw_only=True)
class LogsOptions(HistoryOptions):
    no_color: NoColor = False
    no_log_prefix: NoLogPrefix = False
    index: Index = 0
    services: Services = ()


def logs(settings: Settings, options: LogsOptions) -> None:
    if options.index and len(options.services) != 1:
        raise RefusalError("--index requires one service to be selected")
    history = options.history()
    with open_project(settings, options.services) as backend:
        project = backend.project

        def is_shown(container: Container) -> bool:
            if project.is_muted(container.service) and not options.services:
                return False
            return project.is_chosen(container.service, options.services) and options.index in (0, container.number)

        printer = Printer(project.output, is_coloured=not options.no_color, has_prefix=not options.no_log_prefix)
        containers = [one for one in backend.containers(all=True) if is_shown(one)]
        if options.index and not containers:
            raise NotRunningError(options.services[0], options.index)
        if options.follow and containers:
            for _ in backend.follow(printer, is_shown, is_shown, history).exits(_COMEBACK_SECONDS):
                pass
            return
        printer.register(one.short_name for one in containers)
        for container in containers:
            backend.print_log(container, printer, history)


LOGS = Command(LogsOptions, logs)
