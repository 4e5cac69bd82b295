"""The messages with which each service fails now, as opposed to the errors that it has got over."""

import posixpath
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import islice, takewhile

from sextant._tools.diagnosis.apps import App, apps
from sextant._tools.diagnosis.excuses import excuse
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.flows import is_recorded
from sextant._tools.diagnosis.log_analysis import CONNECTED
from sextant._tools.diagnosis.log_records import Record
from sextant._tools.diagnosis.network_errors import LOOKUP_FAILURE, NETWORK_FAILURE
from sextant._tools.diagnosis.pods import analysis_of, failed_exit, log_of
from sextant._tools.diagnosis.rules.container_start import start_failure
from sextant._tools.diagnosis.rules.crash import configuration_hints
from sextant._tools.diagnosis.rules.logged_error import container_logs
from sextant._tools.diagnosis.signatures import REPORTER, is_consequence, key_line
from sextant._tools.diagnosis.snapshot import TROUBLE, LoggedError, Snapshot
from sextant._tools.diagnosis.wording import shorten

_PATH = re.compile(r"(?<![\w/:.@-])(?:\.{0,2}/[\w@./+-]{1,300}|[\w-][\w/-]{0,200}\.[a-z]{2,4}(?![\w./]))")
_WAITS_FOR_EDIT = re.compile(r"app crashed - waiting|^Failed running '")
_INITIALIZATION = re.compile(r"running bootstrap script|Initializing database files|Temporary server started")
_MAX_PATHS = 6
MISSING = (
    r"no such file|ENOENT|not found|(cannot|can't|could not|unable to|failed( to)?) (find|open|locate|access)"
    r"|does not exist|No module named"
)


@dataclass(frozen=True, slots=True)
class Failure:
    """One message with which a service fails. ``kind`` is the name of its signature, if it is well known."""

    app: App
    text: str
    kind: str

    @property
    def quote(self) -> Evidence:
        container = self.app.container
        is_logged = not start_failure(self.app.snapshot, container)
        text = shorten(self.text.replace("\r", "\\r"), 400)
        return Evidence("log" if is_logged else "status", text, ObjectRef.of(container.pod), container.name)

    @property
    def paths(self) -> list[str]:
        """The files that it names. They stay relative if the working directory is not known."""
        folder = self.app.container.spec.get("workingDir", "")
        named = (path.rstrip(".") for path in _PATH.findall(REPORTER.sub(" ", self.text)))
        return list(dict.fromkeys(posixpath.normpath(posixpath.join(folder, path)) for path in named))[:_MAX_PATHS]

    def says(self, pattern: str) -> re.Match[str] | None:
        return re.search(pattern, self.text, re.IGNORECASE)

    def names(self, word: str) -> bool:
        return bool(re.search(rf"(?<![\w-]){re.escape(word)}(?![\w-])", self.text))

    @property
    def rule(self) -> str:
        """The name of the general rule that sees this failure, or "". Explanations of it have that name in JSON."""
        snapshot = self.app.snapshot
        container = self.app.container
        if start_failure(snapshot, container):
            return "container-start"
        if LOOKUP_FAILURE.search(self.text):
            return "host-name"
        if failed_exit(snapshot, container):
            return "crash"
        return "logged-error" if not self.app.is_compose or snapshot.derived(failures)[self.app] else ""

    def finding(self, cause: str, step: str, *evidence: Evidence) -> Finding:
        """Return a finding that explains it. An earlier rule's finding about the app takes precedence."""
        app = self.app
        if not app.is_docker:
            evidence += tuple(configuration_hints(app.snapshot, app.container, *key_line([self.text])))
        return replace(app.finding(cause, step, self.quote, *evidence), rule=self.rule, depends_on=app.pods)


def failures(snapshot: Snapshot) -> dict[App, list[Failure]]:
    """Return the messages of each service, the most telling first."""
    running = {(pod, log.container.name): log.analysis for log in snapshot.derived(container_logs) for pod in log.pods}
    found = {}
    for app in apps(snapshot):
        texts = _last_words(app)
        if not texts and (analysis := running.get((ObjectRef.of(app.container.pod), app.container.name))):
            is_refusing = any(route.is_total for route in analysis.refused_routes)
            texts = [error.message for error in analysis.errors if error.verdict in TROUBLE or is_refusing][:3]
            texts = texts or [error.message for error in analysis.errors if _is_lasting(app, error)]
        found[app] = [Failure(app, text, _kind(text)) for text in dict.fromkeys(texts)]
    return found


def explain(snapshot: Snapshot, *causes: Callable[[App, Failure], Iterator[Finding]]) -> Iterator[Finding]:
    """Yield, for each failing app, the first finding that one of the ``causes`` yields for one of its messages."""
    for app, own in snapshot.derived(failures).items():
        yield from islice((finding for cause in causes for failure in own for finding in cause(app, failure)), 1)


def all_errors(app: App) -> list[Failure]:
    """Return its failures, and then the errors that count only if something else confirms them."""
    errors = analysis_of(app.snapshot, app.container).errors if app.container.running else ()
    grave = (one.message for one in errors if not one.is_warning and not excuse(Record(one.last, one.message)))
    return [*app.snapshot.derived(failures)[app], *(Failure(app, text, _kind(text)) for text in grave)]


def log_lines(app: App) -> tuple[str, ...]:
    tail = log_of(app.snapshot, app.container)
    return tail.lines if tail else ()


def is_initializing(app: App) -> bool:
    """Whether a database's entry script is still at its first start, during which it opens no TCP port."""
    log = "\n".join(log_lines(app))
    return bool(_INITIALIZATION.search(log)) and "init process" not in log and not app.sockets


def _is_lasting(app: App, error: LoggedError) -> bool:
    """Whether a logged error is one that waiting does not cure, and the client has not connected since."""
    if error.is_warning or excuse(Record(error.last, error.message)) or app.container.is_store:
        return False
    later = takewhile(lambda line: error.message not in line, reversed(log_lines(app)))
    kind = _kind(error.message)
    is_local = kind == "localhost" and not is_recorded(app.snapshot, app.container.pod)
    is_unresolved = is_local or (kind.endswith("credentials") and error.verdict == "isolated")
    return is_unresolved and not any(map(CONNECTED.search, later))


def _kind(text: str) -> str:
    signature = key_line([text])[1]
    return signature.name if signature else ""


def _last_words(app: App) -> list[str]:
    """Return the error with which a program has ended, and the lines that say the same in more detail."""
    snapshot = app.snapshot
    container = app.container
    lines = log_lines(app)
    if message := start_failure(snapshot, container):
        return [message]
    if (tail := log_of(snapshot, container)) and tail.complaint:
        return [tail.complaint]
    has_quit = not app.is_stopped and snapshot.leftovers.get(ObjectRef.of(container.pod))
    ended = container.last_exit if has_quit else failed_exit(snapshot, container)
    if not lines or ended.get("reason") == "OOMKilled" or not (ended or _WAITS_FOR_EDIT.search(lines[-1])):
        return []
    line, signature = key_line(lines)
    if NETWORK_FAILURE.search(line) and signature and signature.name in ("network", "localhost"):
        related = list(filter(NETWORK_FAILURE.search, lines))
    elif not line or is_consequence(line):
        related = list(lines[-3:])
    else:
        related = [other for other in lines[-15:] if signature and signature.pattern.search(other)]
    return list(filter(None, (line, analysis_of(snapshot, container).exception, *reversed(related))))
