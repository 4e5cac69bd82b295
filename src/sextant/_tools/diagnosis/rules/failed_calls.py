"""The calls that apps fail to make, for the rules about names, addresses, ports and networks.

They come from the flows. For a pod without any, the address is taken from its error, or else from its settings.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from sextant._tools.diagnosis.apps import App, by_pod
from sextant._tools.diagnosis.calls import Call, Resolver, calls_of, is_working, logged_failure, network_failure
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.flows import OWN_HOSTS, describe, is_named_in, is_recorded
from sextant._tools.diagnosis.known_images import usual_ports
from sextant._tools.diagnosis.network_errors import LOOKUP_FAILURE, UNAVAILABLE
from sextant._tools.diagnosis.rules.failures import Failure, failures
from sextant._tools.diagnosis.services import backends, is_headless
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.suspicions import data_folder

_NO_CONNECTION = re.compile(
    r"(?i)(?<!login was )(?<!access_)refused|timed out|i/o timeout|timeout (expired|occurred)|connect\w* ?timeout"
    r"|ETIMEDOUT|unreachable|no route to host|(can't|cannot|not|unable to|failed to) (re)?(connect|reach)"
    rf"|link failure|connect(ion)? (call |attempts? )?failed|{UNAVAILABLE}|no response|assign requested addr"
    rf"|system is starting up|not ready|on socket \S+ failed|\[2002\]|could not be resolved"
    rf"|{LOOKUP_FAILURE.pattern[4:]}"
)
_WAITING = re.compile(r"(?i)\bwaiting (\d+ seconds )?for\b")
_LOCAL_SOCKET = re.compile(r"\.s\.PGSQL|mysqld?\.sock|\[2002\] No such file")
_ANSWERED = re.compile(r"(?i)authenticat|access denied|does not exist|unknown database|\bSSL\b|certificate|pg_hba")
_PORT_AFTER_HOST = r"""(?:[\]'"`]{0,2}(?::`?|, )|.{0,50}?\bport[ =:]{1,2})(\d{2,5})\b"""
_OF_A_DATABASE = re.compile(r"(?i)\bDB(_|\b)|database|sql|postgres|mongo")
_FOR_BROWSERS = re.compile(r"(VITE|REACT_APP|VUE_APP|NG_APP|GATSBY|OTEL)_")


@dataclass(frozen=True, slots=True)
class FailedCall:
    """A call that an app fails to make.

    ``logged`` is the client's error, which may be empty. Unless ``is_named``, it is presumed to be this call's.
    """

    call: Call
    logged: Failure
    is_named: bool = True

    def __str__(self) -> str:
        host = str(self.server or self.call.host.replace("::1", "localhost"))
        return f"{host}:{self.call.port}" if self.call.port else host

    @property
    def client(self) -> App:
        return self.logged.app

    @property
    def server(self) -> App | None:
        snapshot = self.client.snapshot
        service = snapshot.find(self.call.service)
        pods = backends(snapshot, service) if service else []
        behind = snapshot.derived(by_pod).get(ObjectRef.of(pods[0])) if pods else None
        return next((app for app in self.client.others if self.call.host in app.hosts), behind)

    @property
    def is_direct(self) -> bool:
        """Whether no Service translates its port."""
        service = self.client.snapshot.find(self.call.service)
        return not service or is_headless(service) or self.client.is_docker

    @property
    def is_configured(self) -> bool:
        return self.call.evidence.source == "spec"

    @property
    def is_lookup(self) -> bool:
        return not self.call.flow.address if self.call.flow else bool(LOOKUP_FAILURE.search(self.logged.text))

    @property
    def evidence(self) -> tuple[Evidence, ...]:
        seen = [describe(self.client.snapshot, self.call.flow)] if self.call.flow else []
        quoted = [self.logged.quote] if self.logged.text else []
        return (*([self.call.evidence] if self.is_configured else []), *seen, *quoted)

    @property
    def provider(self) -> tuple[App, int | str] | None:
        """The other app that has the call's port, with the port that reaches it; without a port, the one database."""
        port = self.call.port
        wanted = self.client.dependencies
        others = sorted(self.client.others, key=lambda other: other not in wanted)
        if port is None:
            databases = [
                (one, usual_ports(one.container.image_name)[0]) for one in others if data_folder(one.container)
            ]
            is_meant = any(_OF_A_DATABASE.search(one.text) for one in self.evidence)
            return databases[0] if is_meant and len(databases) == 1 else None
        found: list[tuple[App, int | str]] = [(one, port) for one in others if one.listens_on(port)]
        found += [(one, target) for one in others if (target := one.target_of(port))]
        found += [(one, port) for one in others if one.declares(port)]
        for other in others:
            found += [(other, one.get("targetPort", port)) for one in other.service_ports if one["port"] == port]
        return next(iter(found), None)

    def finding(self, cause: str, step: str, *evidence: Evidence) -> Finding:
        finding = self.client.finding(cause, step, *self.evidence, *evidence)
        return replace(finding, depends_on=self.client.pods, compose_rule="compose-connection")


def own_calls(app: App) -> list[Call]:
    """Return the calls of the program itself, without those of its probes and its users' browsers."""
    known = calls_of(app.snapshot, app.container.pod)
    return [
        call for call in known if not call.is_probe and (call.flow or not _FOR_BROWSERS.match(call.origin.variable))
    ]


def failed_calls(snapshot: Snapshot) -> dict[App, list[FailedCall]]:
    return {app: [*_from_flows(app, own), *_from_log(app, own)] for app, own in snapshot.derived(failures).items()}


def explain_calls(snapshot: Snapshot, *causes: Callable[[FailedCall], Finding | None]) -> Iterator[Finding]:
    """Yield, for each client, the first of the ``causes`` that applies to one of its failed calls."""
    for own in snapshot.derived(failed_calls).values():
        if finding := next(filter(None, (cause(failed) for cause in causes for failed in own)), None):
            yield finding


def failed_calls_by_server(snapshot: Snapshot) -> dict[App | None, list[FailedCall]]:
    return group((failed.server, failed) for own in snapshot.derived(failed_calls).values() for failed in own)


def _from_flows(app: App, errors: list[Failure]) -> list[FailedCall]:
    """Return the recorded failures: only those that an error names, if it names any."""
    named = []
    others = []
    for call in own_calls(app):
        if call.flow and (error := next((one for one in errors if is_named_in(call.flow, one.text)), None)):
            named.append(FailedCall(call, error))
        elif call.flow and not (call.host in OWN_HOSTS and app.declares(call.port)):  # as a port-forward does
            others.append(FailedCall(call, errors[0] if errors else Failure(app, "", "")))
    return named or others


def _from_log(app: App, errors: list[Failure]) -> list[FailedCall]:
    snapshot = app.snapshot
    pod = app.container.pod
    failed = [one for one in errors if _NO_CONNECTION.search(one.text) or _WAITING.search(one.text)]
    if is_recorded(snapshot, pod):  # flows have all but Unix sockets, and a server's answer that it is starting
        failed = [one for one in failed if _LOCAL_SOCKET.search(one.text) or one.says("is starting up")]
    elif not errors and app.container.running and not is_working(snapshot, pod):
        failed = [Failure(app, line.text, "network") for line in network_failure(snapshot, pod, pattern=_NO_CONNECTION)]
    failed = [one for one in failed if not _ANSWERED.search(one.text) or one.says("refused|resolv")]
    if named := [found for error in failed for found in _named(error, own_calls(app))]:
        return sorted(named, key=lambda found: found.call.port is None)
    if not failed or failed[0].says(r"://|\d+\.\d+\.\d+\.\d+"):
        return []
    presumed = (call for call in own_calls(app) if errors or logged_failure(snapshot, call))
    return [FailedCall(call, failed[0], is_named=False) for call in presumed if call.evidence.source == "spec"]


def _named(failure: Failure, known: list[Call]) -> Iterator[FailedCall]:
    upstream = failure.says(r'upstream: "[^"]*')  # nginx also logs the address at which it was asked itself
    text = upstream[0] if upstream else failure.text.partition(", client: ")[0]
    if _LOCAL_SOCKET.search(text):
        text = "localhost:5432" if "PGSQL" in text else "localhost:3306"
    synonyms = [set(OWN_HOSTS), *(other.hosts for other in failure.app.others if other.hosts)]
    strangers = {call.host for call in known if call.host}.difference(*synonyms)
    for names in (*({host} for host in sorted(strangers)), *synonyms):
        alternatives = "|".join(map(re.escape, sorted(names)))
        matches = re.findall(rf"(?<![\w.-])({alternatives})(?![\w-]|\.\w|://)(?:{_PORT_AFTER_HOST})?", text)
        if not matches:
            continue
        host, digits = max(matches, key=lambda match: bool(match[1]))
        ports = [int(digits)] if digits else []
        if host in OWN_HOSTS:
            ports = ports or usual_ports(text)
        settings = [call for call in known if call.host in names and call.evidence.source == "spec"]
        settings = [call for call in settings if not ports or call.port in (None, *ports)][:1]
        # Without a port or a setting, "redis" or "database" may be just a word.
        if ports or settings or host[-1].isdecimal() or any(call.host == host for call in known):
            app = failure.app
            service, member = app.snapshot.derived(Resolver).resolve(host, app.ref.namespace)
            call = next(iter(settings), Call(tuple(app.replicas), host, None, service, failure.quote, member))
            yield FailedCall(replace(call, port=ports[0] if ports else call.port), failure)
