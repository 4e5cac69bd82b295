"""The hosts that each workload connects to, by its commands, variables and ConfigMaps, and its flows or else logs."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import DNS_ALIASES, listed_names
from sextant._shared.kube.kinds.flows import Flow, Outcome
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._tools.diagnosis.commands import fetched_hosts
from sextant._tools.diagnosis.dependencies import implicated_services, named_services
from sextant._tools.diagnosis.findings import Evidence, ObjectRef
from sextant._tools.diagnosis.flows import OWN_HOSTS, describe, flows_of, harmful_flows, host_of, is_recorded
from sextant._tools.diagnosis.network_errors import NETWORK_FAILURE, OWN_REPORTING
from sextant._tools.diagnosis.pods import (
    Container,
    containers,
    failed_exit,
    is_live,
    is_ready,
    log_of,
    quote_log,
    references,
    replica_groups,
)
from sextant._tools.diagnosis.services import backend_samples, backends, ingress_controllers, routes, service_port
from sextant._tools.diagnosis.signatures import key_line
from sextant._tools.diagnosis.snapshot import Snapshot, group

_HOST = r"(?P<host>[a-z0-9][a-z0-9_.-]{0,252})"
_PORT = r"(?P<port>\d{2,5})\b"
_URL = re.compile(
    rf"\b(?P<scheme>[a-z]{{2,12}})://(?:[^\s/]{{0,200}}@)?{_HOST}(?![\w$%{{(.-])(?::{_PORT}|(?!:))", re.IGNORECASE
)
_HOST_PORT = re.compile(rf"(?<![\w.:/@$-])(?=[a-z]|\d+\.\d+\.\d+\.){_HOST}:{_PORT}(?![.@-]\w|@|->|-\\u003e)")
"""In Go's ``read udp A->B``, A is the pod's own end."""
_TOOLS = re.compile(
    rf"\b(?:nc(?: -[a-z]+(?: ?\d+)?)*|telnet|nslookup(?: -\S+)*|getent hosts|(?:psql|pg_isready|mysql\w*|redis-cli) -h)"
    rf" (?=[a-z]){_HOST}(?![\w$])(?: (?:-p )?{_PORT})?"
)
_SOCKET = re.compile(rf"""(?:connect|create_connection|HTTPConnection)\(\(?["']{_HOST}["'], ?{_PORT}""")
_REMOTE_HOST = re.compile(r"remote host \((?P<host>[\d.]{7,15})\)")
_POOL_HOST = re.compile(rf"host=['\"]{_HOST}")
_DOCUMENTATION = re.compile(r"(?i)(see|visit|error at):? https?://")
_HOST_VARIABLE = re.compile(r"(?i)(.*?)_?(?:HOST|HOSTNAME|ADDR|ADDRESS|SERVER|ENDPOINT|UPSTREAM)")
_OWN_ADDRESS = re.compile(r"(?i)BIND|LISTEN|ADVERTISE|PUBLIC|EXTERNAL|ALLOWED|ORIGIN|NO_PROXY|IMAGE|VIRTUAL|ISSUER")
_VARIABLE = re.compile(r"\$[({]?(\w+)[)}]?")
_ASSIGNMENT = re.compile(r"\ufeff?(?:export )?([A-Za-z_]\w*) ?=")
_DEFAULT_PORTS = {"http": 80, "https": 443, "redis": 6379, "postgres": 5432, "postgresql": 5432, "mysql": 3306}
_LOOKUP_FAILURES = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"lookup {_HOST}(?: on \S+)?: ",
        rf"(?:bad address|can't resolve|can't find|translate host name|not found in upstream) \W{{0,2}}{_HOST}",
        rf"(?:ENOTFOUND|EAI_AGAIN|resolve host(?: address)?:?|UnknownHostException:|Failed to resolve) \W?{_HOST}",
        rf"(?:Unknown (?:MySQL )?server host|getaddrinfo for|Error -[235] connecting to) \W?{_HOST}",
    )
]
LOOPBACK = ("localhost", "127.0.0.1")
_MAX_TEXT = 1 << 16
_MAX_CALLS = 50


@dataclass(frozen=True, slots=True)
class Origin:
    """The setting that has an address. ``place`` names it for the reader, as in "variable DB of container app"."""

    place: str = ""
    variable: str = ""
    is_probe: bool = False
    is_init_command: bool = False


_NO_SETTING = Origin()


@dataclass(frozen=True, slots=True)
class Call:
    """A connection that ``pods`` are configured to make, or have logged as failed.

    ``service`` is the Service that ``host`` names, which may not exist; None for a host outside the cluster.
    ``member`` is the pod's part of a name such as ``db-0.db``. ``via`` is the route if the pods are a gateway's.
    ``is_tentative`` marks an address found in free text, which counts only if the pod also logs a failure.
    ``is_unreached`` means that the pods crash for another reason, so that no fault of this call affects them yet.
    """

    pods: tuple[JSONObject, ...]
    host: str
    port: int | None
    service: ObjectRef | None
    evidence: Evidence
    member: str = ""
    is_tentative: bool = False
    via: ObjectRef | None = None
    is_unreached: bool = False
    flow: Flow | None = None
    """The node's record of its failure, if that matters. Where flows are recorded, all other calls are tentative."""
    origin: Origin = _NO_SETTING

    @property
    def pod(self) -> JSONObject:
        return self.pods[0]

    @property
    def is_probe(self) -> bool:
        return self.origin.is_probe

    @property
    def affected(self) -> tuple[ObjectRef, ...]:
        return (self.via,) if self.via else () if self.is_unreached else tuple(map(ObjectRef.of, self.pods))


def calls(snapshot: Snapshot) -> list[Call]:
    """Return the calls of all workloads, one for each host and port."""
    resolver = snapshot.derived(Resolver)
    found: list[Call] = []
    for pods in snapshot.derived(replica_groups):
        own: dict[tuple[str, int | None], Call] = {}
        for host, port, evidence, origin, is_tentative in _addresses(snapshot, pods[0]):
            if "_" in host and evidence.source != "log" and PROJECT_LABEL not in meta.labels(pods[0]):
                continue  # only Compose has such host names
            if len(own) < _MAX_CALLS and (port or all(known != host for known, _ in own)):
                service, member = resolver.resolve(host, meta.namespace(pods[0]))
                call = Call(tuple(pods), host, port, service, evidence, member, is_tentative, origin=origin)
                own.setdefault((host, port), call)
        is_unreached = bool(own) and crashes_otherwise(snapshot, pods[0])
        inferred = [replace(call, is_unreached=is_unreached) for call in own.values()]
        found += _with_flows(snapshot, pods, inferred)
    return found


def _with_flows(snapshot: Snapshot, pods: list[JSONObject], inferred: list[Call]) -> list[Call]:
    """Join the calls that are inferred with those that were seen to succeed, or to fail with harm."""
    is_certain = is_recorded(snapshot, pods[0])
    found = {(call.host, call.port): replace(call, is_tentative=is_certain or call.is_tentative) for call in inferred}
    configured = {call.host for call in inferred if not call.is_tentative and call.host not in OWN_HOSTS}
    connected = (flow for flow in flows_of(snapshot, pods[0]) if flow.outcome is Outcome.CONNECTED)
    flows = [flow for flow in connected if flow.destination and not flow.is_routine]
    read = [pod for pod in pods if snapshot.logs_of(pod)] or pods[:1]
    flows += (one for pod in read for one in harmful_flows(snapshot, pod, configured))
    for flow in flows:
        host = host_of(flow)
        peer = flow.destination
        service, member = snapshot.derived(Resolver).resolve(host, flow.source.namespace)
        if peer and peer.service:
            service = ObjectRef("Service", peer.namespace, peer.service)
        seen = Call(tuple(pods), host, flow.port or None, service, describe(snapshot, flow), member, is_tentative=True)
        same = (call for call in inferred if call.host in (OWN_HOSTS if host in OWN_HOSTS else (host,)))
        call = next((call for call in same if not flow.port or call.port in (None, flow.port)), seen)
        if flow.is_current:
            call = replace(call, port=flow.port or call.port, flow=flow, is_tentative=False, is_unreached=False)
            found[call.host, call.port] = call
        found.setdefault((call.host, call.port), call)
    return list(found.values())


def calls_of(snapshot: Snapshot, pod: JSONObject) -> list[Call]:
    return snapshot.derived(_calls_by_pod).get(ObjectRef.of(pod), [])


def gateway_calls(snapshot: Snapshot) -> Iterator[Call]:
    """Yield the calls that Ingress controllers and gateways make to the backends of their routes."""
    controllers = [pod for service in ingress_controllers(snapshot) for pod in backends(snapshot, service)[:1]]
    label = "gateway.networking.k8s.io/gateway-name"
    gateways = {(meta.namespace(pod), meta.labels(pod).get(label)): pod for pod in snapshot.all("Pod") if is_live(pod)}
    for route in snapshot.derived(routes):
        owner = ObjectRef.of(route.owner)
        spec = route.owner["spec"]
        parents = [(ref.get("namespace") or owner.namespace, ref["name"]) for ref in spec.get("parentRefs") or ()]
        pods = [gateways[parent] for parent in parents if parent in gateways]
        if owner.kind == "Ingress" or set(spec.get("gateways") or ()) - {"mesh"}:
            pods = controllers if len({meta.namespace(pod) for pod in controllers}) == 1 else []
        service = snapshot.find(route.service)
        if pods and service and (port := service_port(service, route.port)):
            evidence = Evidence("spec", f"{owner} sends {route} to {route.service}", owner)
            yield Call((pods[0],), route.service.name, port["port"], route.service, evidence, via=owner)


def connections(snapshot: Snapshot) -> list[tuple[Call, list[JSONObject], JSONObject]]:
    """Return each call to an existing Service port, with samples of the pods that receive it, and that port."""
    found = []
    for call in (*snapshot.derived(calls), *gateway_calls(snapshot)):
        service = snapshot.find(call.service)
        if service and (port := service_port(service, call.port)):
            own = meta.uid(call.pod)
            if pods := [pod for pod in backend_samples(snapshot, service) if meta.uid(pod) != own]:
                found.append((call, pods, port))
    return found


def called_services(snapshot: Snapshot, pod: JSONObject) -> tuple[ObjectRef, ...]:
    """Return the Services that the pod's workload connects to."""
    return tuple(dict.fromkeys(snapshot.derived(_services_by_pod).get(ObjectRef.of(pod), ())))


def logged(snapshot: Snapshot, pod: JSONObject, pattern: re.Pattern[str], host: str = "") -> tuple[Evidence, ...]:
    """Return the pod's latest log line that matches ``pattern``, preferring one that mentions ``host``."""
    matching = [(tail, line) for tail in snapshot.logs_of(pod) for line in tail.matching(pattern)]
    return quote_log(*max(reversed(matching), key=lambda found: host in found[1])) if matching else ()


def network_failure(
    snapshot: Snapshot, pod: JSONObject, host: str = "", pattern: re.Pattern[str] = NETWORK_FAILURE
) -> tuple[Evidence, ...]:
    """Return the latest line in which the pod fails to reach a server, preferring one that mentions ``host``.

    A failure that is over does not count, nor does one of a ready pod's telemetry, or the lookup of another name.
    Where flows are recorded, they alone tell about a ``host``.
    """
    flows = [call.flow for call in calls_of(snapshot, pod) if call.flow and host in ("", call.host)]
    if (flows and pattern is NETWORK_FAILURE) or (host and is_recorded(snapshot, pod)):
        return tuple(describe(snapshot, flow) for flow in flows[:1])
    return _logged_failure(snapshot, pod, host, pattern)


def _logged_failure(snapshot: Snapshot, pod: JSONObject, host: str, pattern: re.Pattern[str]) -> tuple[Evidence, ...]:
    tails = (tail for tail in snapshot.logs_of(pod) if not (tail.analysis and tail.analysis.has_recovered))
    matching = [
        (tail, line)
        for tail in tails
        for line in tail.matching(pattern)
        if not (OWN_REPORTING.search(line) and is_ready(pod))
        and (host in line.lower() or not any(_scan(line, *_LOOKUP_FAILURES)))
    ]
    return quote_log(*max(reversed(matching), key=lambda found: host in found[1])) if matching else ()


def suspected_services(snapshot: Snapshot, pod: JSONObject, error: str) -> tuple[ObjectRef, ...]:
    """Return the Services that a failed connection may have been to: those that the error names, or else all."""
    called = called_services(snapshot, pod)
    resolver = snapshot.derived(Resolver)
    hosts = [host for host, _ in _scan(error, _URL, _POOL_HOST, *_LOOKUP_FAILURES) if not host[-1].isdecimal()]
    named = [resolver.resolve(host, meta.namespace(pod))[0] for host in hosts]
    if own := tuple(service for service in named if service and service in called):
        return own
    return () if hosts and not any(named) and not _DOCUMENTATION.search(error) else called


def crashes_otherwise(snapshot: Snapshot, pod: JSONObject) -> bool:
    """Whether the pod crashes with an error, and logs no failed connection."""
    tails = (log_of(snapshot, container) for container in containers(pod) if failed_exit(snapshot, container))
    has_error = any(tail and key_line(tail.lines)[0] for tail in tails)
    return has_error and not _logged_failure(snapshot, pod, "", NETWORK_FAILURE)


def is_working(snapshot: Snapshot, pod: JSONObject) -> bool:
    """Whether the pod is ready, and its logs show successes, but neither trouble nor a failed connection."""
    analyses = [tail.analysis for tail in snapshot.logs_of(pod) if tail.analysis]
    succeeds = any(one.shows_work() for one in analyses) and not any(one.shows_harm for one in analyses)
    return is_ready(pod) and succeeds and not network_failure(snapshot, pod)


def logged_failure(snapshot: Snapshot, call: Call) -> tuple[Evidence, ...]:
    """Return the evidence that a call has failed.

    That is its failed flow or, without flows, a log line that names its host. If the pod calls nothing else, any failed
    connection in its log counts.
    """
    if call.flow or is_recorded(snapshot, call.pod):
        return (describe(snapshot, call.flow),) if call.flow else ()
    names = LOOPBACK if call.host in LOOPBACK else (call.host,)
    for name in names:
        if (failure := network_failure(snapshot, call.pod, name)) and name in failure[0].text:
            return failure
    others = calls_of(snapshot, call.pod)
    is_only = all(
        other.host in names or other.is_probe or (call.service and other.service == call.service) for other in others
    )
    return failure if is_only else ()


def failing_callers(snapshot: Snapshot) -> dict[ObjectRef, list[tuple[Call, tuple[Evidence, ...]]]]:
    """Map each Service to the calls to it whose failure is logged, with that log line."""
    named = ((call.service, call) for call in snapshot.derived(calls) if call.service)
    return group((service, (call, failure)) for service, call in named if (failure := logged_failure(snapshot, call)))


def is_http(snapshot: Snapshot, call: Call) -> bool:
    """Whether the pod's spec has the call's host in a plain HTTP URL, or as the argument of curl or wget."""
    url = re.compile(rf"http://{re.escape(call.host)}(?![\w.-])")
    for container in containers(call.pod):
        values = environment(snapshot, container)
        script = _expand(command_line(container), values)
        if any(map(url.search, (script, *values.values()))) or call.host in dict(fetched_hosts(script)):
            return True
    return False


def environment(snapshot: Snapshot, container: Container) -> dict[str, str]:
    """Return the container's variables whose values are in the spec or in ConfigMaps."""

    def data(source: JSONObject | None) -> JSONObject:
        found = snapshot.get("ConfigMap", meta.namespace(container.pod), (source or {}).get("name", ""))
        return (found or {}).get("data") or {}

    values: dict[str, str] = {}
    for source in container.spec.get("envFrom") or ():
        values |= {source.get("prefix", "") + key: value for key, value in data(source.get("configMapRef")).items()}
    for variable in container.spec.get("env") or ():
        source = (variable.get("valueFrom") or {}).get("configMapKeyRef")
        value = data(source).get(source["key"]) if source else variable.get("value")
        if value:
            values[variable["name"]] = _expand(value, values)
    return values


def assigned_variables(key: str, value: str) -> list[str]:
    """Return the variables that a ConfigMap's value assigns if it is a file of variables, else nothing."""
    lines = [line for line in map(str.strip, value[:_MAX_TEXT].split("\n")) if line and not line.startswith("#")]
    names = [match[1] for line in lines if (match := _ASSIGNMENT.match(line))]
    return names if len(names) == len(lines) and (len(names) > 1 or "." in key) else []


def command_line(container: Container) -> str:
    return " ".join([*(container.spec.get("command") or ()), *(container.spec.get("args") or ())])


def mounted_files(snapshot: Snapshot, pod: JSONObject) -> Iterator[tuple[ObjectRef, str]]:
    """Yield the text of each file that the pod mounts from a ConfigMap."""
    volumes = (reference.target for reference in references(pod) if reference.volume)
    for target in dict.fromkeys(volumes):
        if target.kind == "ConfigMap" and target.name != "kube-root-ca.crt":
            yield from ((target, text) for text in ((snapshot.find(target) or {}).get("data") or {}).values())


class Resolver:
    """Resolves host names as the cluster's DNS does."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot

    def resolve(self, host: str, namespace: str) -> tuple[ObjectRef | None, str]:
        """Return the Service that ``host`` names for a pod in ``namespace``, and the pod's name in it, if any."""
        if aliased := self._by_alias.get((namespace, host)):
            return aliased, ""
        labels = host.split(".")
        if labels[-1].isdecimal() or labels[-1] == "localhost":
            return self._by_address.get(host), ""
        if "svc" in labels[1:4]:
            *member, name, space = ["", *labels[: labels.index("svc", 1)]]
            return ObjectRef("Service", space if name else namespace, name or space), member[-1] if member else ""
        if len(labels) == 1:
            return ObjectRef("Service", namespace, host), ""
        if len(labels) <= 3 and labels[-1] in self._namespaces:
            return ObjectRef("Service", labels[-1], labels[-2]), labels[0] if len(labels) == 3 else ""
        if len(labels) == 2 and (re.search(r"-\d+$", labels[0]) or self._snapshot.get("Service", namespace, labels[1])):
            return ObjectRef("Service", namespace, labels[1]), labels[0]
        return None, ""

    @cached_property
    def _by_alias(self) -> dict[tuple[str, str], ObjectRef]:
        return {
            (meta.namespace(service), alias): ObjectRef.of(service)
            for service in self._snapshot.all("Service")
            for alias in listed_names(service, DNS_ALIASES)
        }

    @cached_property
    def _namespaces(self) -> set[str]:
        return {*map(meta.name, self._snapshot.all("Namespace")), *map(meta.namespace, self._snapshot.all("Service"))}

    @cached_property
    def _by_address(self) -> dict[str, ObjectRef]:
        return {
            service["spec"].get("clusterIP", ""): ObjectRef.of(service) for service in self._snapshot.all("Service")
        }


def _calls_by_pod(snapshot: Snapshot) -> dict[ObjectRef, list[Call]]:
    return group((ObjectRef.of(pod), call) for call in snapshot.derived(calls) for pod in call.pods)


def _services_by_pod(snapshot: Snapshot) -> dict[ObjectRef, list[ObjectRef]]:
    pairs = [(ObjectRef.of(pod), call.service) for call in snapshot.derived(calls) if call.service for pod in call.pods]
    for pods in snapshot.derived(replica_groups):
        pod = pods[0]
        errors = (error for tail in snapshot.logs_of(pod) if tail.analysis for error in tail.analysis.errors)
        messages = (error.message for error in errors if error.verdict != "harmless")
        services = [service for message in messages for service in implicated_services(snapshot, pod, message)]
        for _, text in mounted_files(snapshot, pod):
            services += named_services(snapshot, pod, text[:_MAX_TEXT])
        pairs += [(ObjectRef.of(replica), service) for replica in pods for service in dict.fromkeys(services)]
    return group(pairs)


def _expand(text: str, values: dict[str, str]) -> str:
    return _VARIABLE.sub(lambda match: values.get(match[1], match[0])[:1000], text[:_MAX_TEXT])[:_MAX_TEXT]


def _scan(text: str, *patterns: re.Pattern[str]) -> Iterator[tuple[str, int | None]]:
    for pattern in patterns:
        for match in pattern.finditer(text[:_MAX_TEXT]):
            parts = match.groupdict()
            if parts.get("scheme") not in ("file", "unix", "s3", "gs", "sqlite"):
                port = int(parts["port"]) if parts.get("port") else _DEFAULT_PORTS.get(parts.get("scheme", ""))
                yield parts["host"].lower().rstrip("."), port


def _variable_addresses(name: str, values: dict[str, str]) -> Iterator[tuple[str, int | None]]:
    value = values[name]
    named = _HOST_VARIABLE.fullmatch(name)
    if _OWN_ADDRESS.search(name) or len(value) > 2000 or assigned_variables(name, value):
        return
    is_address = named or re.search(r"(?i)UR[LI]|HOSTS|SERVERS|BROKERS?|SERVICE|TARGET|BACKEND", name)
    yield from _scan(value, _URL, *([_HOST_PORT] if is_address else []))
    if named and named[1] and re.fullmatch(_HOST, value) and value not in ("true", "false") and not value.isdecimal():
        port = values.get(f"{named[1]}_PORT") or values.get(f"{named[1]}PORT", "")
        yield value, int(port) if re.fullmatch(_PORT, port) else None


def _script_addresses(script: str) -> Iterator[tuple[str, int | None]]:
    yield from _scan(script, _URL, _TOOLS, _SOCKET)
    yield from fetched_hosts(script)


def _addresses(snapshot: Snapshot, pod: JSONObject) -> Iterator[tuple[str, int | None, Evidence, Origin, bool]]:
    """Yield host, port, evidence, origin and whether the address is tentative. No evidence quotes a URL's password."""
    ref = ObjectRef.of(pod)

    def cite(place: str, host: str, port: int | None, source: ObjectRef = ref, container: str = "") -> Evidence:
        return Evidence("spec", f"{place} names {host}{f':{port}' if port else ''}", source, container)

    for container in containers(pod):
        values = environment(snapshot, container)
        probe = (container.probe("readiness").get("exec") or {}).get("command") or ()
        title = container.title
        settings = {Origin(f"variable {name} of {title}", name): _variable_addresses(name, values) for name in values}
        command = Origin(f"a command of {title}", is_init_command=container.is_init)
        settings[command] = _script_addresses(_expand(command_line(container), values))
        readiness = Origin(f"the readiness probe of {title}", is_probe=True)
        settings[readiness] = _script_addresses(_expand(" ".join(probe), values))
        for origin, found in settings.items():
            for host, port in found:
                yield host, port, cite(origin.place, host, port, ref, container.name), origin, False
    if not is_recorded(snapshot, pod):
        for tail in snapshot.logs_of(pod):
            for line in tail.matching(NETWORK_FAILURE):
                for host, _ in _scan(line, *_LOOKUP_FAILURES):
                    if not re.search(r"\.svc\..+\.(svc\.)?cluster\.local$|^[^.]+\.(svc\.)?cluster\.local$", host):
                        yield host, None, quote_log(tail, line)[0], _NO_SETTING, False  # not from the search list
                for host, port in _scan(line, _URL, _HOST_PORT, _REMOTE_HOST):
                    yield host, port, quote_log(tail, line)[0], _NO_SETTING, True
    for container in containers(pod):
        for host, port in _scan(command_line(container), _HOST_PORT):
            origin = Origin(f"an argument of {container.title}")
            yield host, port, cite(origin.place, host, port), origin, True
    for source, text in mounted_files(snapshot, pod):
        for host, port in (*_scan(text, _HOST_PORT), *_script_addresses(text[:_MAX_TEXT])):
            yield host, port, cite(str(source), host, port, source), Origin(str(source)), True
