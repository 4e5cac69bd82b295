"""Containers that will not start or pass their probes, as far as their specs show it."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import parse_list
from sextant._tools.diagnosis.pods import Container, declared_ports, port_number
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, has_same_image, security_of
from sextant._tools.plan.consequences.harm.settings import (
    PROBES,
    arguments_of,
    has_unseen_variables,
    settings_of,
    variables_of,
)

LISTENING = re.compile(r"(?i)port$|listen|bind|addr|host$")
LOCAL_PORT = re.compile(r"(?:(?:0\.0\.0\.0|\[::\]|\*)?:)?(\d{2,5})(?:/tcp)?")
_LEAST_MEMORY = 4 << 20


def check(comparison: Comparison) -> Iterator[Harm]:
    yield from (harm("pods", *fault, is_certain=True) for fault in comparison.new_faults(_refused_by_kubelet))
    for find in (_doubtful_image, _doubtful_ports, _undefined_variables, _too_little_memory):
        yield from (harm("setting", *fault) for fault in comparison.new_faults(find))
    for ref, old, new in comparison.kept_containers():
        for change in (*_image_changes(old, new), *_probe_changes(old, new), *_moved_listeners(comparison, old, new)):
            yield harm("setting", ref, f"{new.title}: {change}")
        allowed = _seconds_to_start(old)
        left = _seconds_to_start(new)
        if 0 < left * 2 <= allowed:
            yield harm("setting", ref, f"{new.title}: its probes give it {left} s to start, instead of {allowed} s")
        had = _memory_limit(old)
        has = _memory_limit(new)
        if has and (not had or has * 2 <= had):
            message = f"{new.title}: its memory limit falls from {had or 'none'} to {has}"
            yield harm("setting", ref, message, "It is killed if it uses more.")


def image_of(container: Container) -> Reference | None:
    """Return the parsed image, or None if its name is invalid. A kubelet also accepts digests that are longer."""
    name = re.sub(r"@(sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128})$", "", container.spec.get("image", ""))
    try:
        return parse_reference(name)
    except InvalidArgumentError:
        return None


def version_of(container: Container) -> tuple[int, ...]:
    image = image_of(container)
    version = re.match(r"(?:v|pg)?(\d{1,4}(?:\.\d+){0,2})(?![^.-])", image.tag) if image else None
    return tuple(map(int, version[1].split("."))) if version else ()


def _probes(container: Container) -> dict[str, JSONObject]:
    probes = {name: container.spec.get(name) or {} for name in PROBES}
    return {name: one[kind] for name, one in probes.items() for kind in ("httpGet", "tcpSocket", "grpc") if kind in one}


def _refused_by_kubelet(_state: State, container: Container) -> Iterator[str]:
    image = container.spec.get("image", "")
    if image.strip() and not image_of(container):  # a blank one is filled in by admission, or refused
        yield f"{image!r} is not a valid image name"
    alone = {"spec": {"containers": [container.spec]}}
    for name, action in _probes(container).items():
        if port_number(alone, action["port"]) is None:
            yield f"its {name} names the port {action['port']}, which the container does not have"
    security = security_of(container)
    if security.get("runAsNonRoot") and security.get("runAsUser") == 0:
        yield "it has both runAsNonRoot and runAsUser 0, so the kubelet does not start it"


def _doubtful_image(state: State, container: Container) -> Iterator[str]:
    image = image_of(container)
    if image and image.host.endswith(".io") and re.match(r"[\w.-]+\.(io|com|aws|dev|co)/", image.path):
        yield f"its image {image.repository} names two registries"
    if image and re.match(r"vv\d", image.tag):
        yield f"its image's tag {image.tag} has a doubled prefix"
    for secret in container.pod["spec"].get("imagePullSecrets") or ():
        if secret.get("name") and state.lacks("Secret", meta.namespace(container.pod), secret["name"]):
            yield f"its imagePullSecret {secret['name']} does not exist"


def _doubtful_ports(state: State, container: Container) -> Iterator[str]:
    ports = declared_ports(container.pod)
    declared = {port["containerPort"] for port in ports}
    if container.spec.get("ports"):
        for name, action in _probes(container).items():
            if isinstance(number := action["port"], int) and number not in declared:
                mentions = " ".join([*settings_of(state, container).values(), *arguments_of(container)])
                if str(number) not in re.findall(r"\d+", mentions):
                    yield f"its {name} uses port {number}, which is neither declared nor in its settings"
    siblings = [one for one in container.pod["spec"]["containers"] if one["name"] < container.name]
    others = [port for sibling in siblings for port in sibling.get("ports") or ()]
    numbers = {(port["containerPort"], port.get("protocol")) for port in others}
    names = {port["name"] for port in others if port.get("name")}
    if container.is_init:
        return
    for port in container.spec.get("ports") or ():
        if (port["containerPort"], port.get("protocol")) in numbers:
            yield f"another container of the pod also has port {port['containerPort']}"
        elif port.get("name") in names:
            yield f"another container of the pod also has a port named {port['name']}"


def _undefined_variables(state: State, container: Container) -> Iterator[str]:
    texts = [*arguments_of(container), *(one.get("value") or "" for one in container.spec.get("env") or ())]
    used = set(re.findall(r"(?<!\$)\$\(([A-Z][A-Z\d_]++)\)", " ".join(texts)))
    if used and not has_unseen_variables(state, container):
        for name in used - variables_of(state, container).keys():
            if not re.search(r"_SERVICE_(HOST|PORT)|_PORT_\d", name):  # the kubelet adds these
                yield f"$({name}) stays as it is, since no such variable is defined"


def _memory_limit(container: Container) -> Quantity | None:
    limit = parse_list((container.spec.get("resources") or {}).get("limits")).get("memory")
    return limit if limit and limit.value() else None


def _too_little_memory(state: State, container: Container) -> Iterator[str]:
    if not (limit := _memory_limit(container)):
        return
    if limit.value() < _LEAST_MEMORY:
        yield f"its memory limit {limit} is too small to start a container; check the unit"
    options = " ".join([*variables_of(state, container).values(), *arguments_of(container)])
    for amount, unit in re.findall(r"-Xmx(\d{1,9})([mMgG])", options)[-1:]:
        if int(amount) << (20 if unit in "mM" else 30) >= limit.value():
            yield f"its Java heap -Xmx{amount}{unit} does not fit into its memory limit {limit}"


def _image_changes(old: Container, new: Container) -> Iterator[str]:
    had = image_of(old)
    has = image_of(new)
    if not had or not has or old.image_name != new.image_name:
        return
    if version_of(old) and has.tag == "latest" and not has.digest:
        yield f"its image loses the tag {had.tag}, and becomes latest"
    elif len(version_of(new)) > 1 and version_of(new)[:2] < version_of(old)[:2]:
        yield f"its image goes back from {had.tag} to {has.tag}"
    elif had.tag and has.tag and had.tag != has.tag and had.digest and had.digest == has.digest:
        yield f"its image's tag becomes {has.tag}, but its digest still pins {had.tag}"
    elif version_of(old) and version_of(new) and had.path == has.path and (had.tag[0] == "v") != (has.tag[0] == "v"):
        yield f"its image's tag changes its form from {had.tag} to {has.tag}; check that it exists"


def _probe_changes(old: Container, new: Container) -> Iterator[str]:
    """Report a probe whose URL changes although the image, the arguments and the variables stay the same."""
    if not has_same_image(old, new) or any(
        old.spec.get(key) != new.spec.get(key) for key in ("command", "args", "env")
    ):
        return

    def request(container: Container, action: JSONObject) -> str:
        port = port_number(container.pod, action["port"])
        path = action.get("path", "").partition("?")[0]
        return f"{action.get('scheme', 'HTTP')} :{port}{path}" if port and path else ""

    former = {name: request(old, action) for name, action in _probes(old).items()}
    for name, action in _probes(new).items():
        if former.get(name) and (asked := request(new, action)) and asked not in former.values():
            yield f"its {name} asks for {asked} instead of {former[name]}, of the same image with the same arguments"


def _seconds_to_start(container: Container) -> int:
    """Return how long the probes let a container start before they kill it; 0 means for ever."""
    probe = container.spec.get("startupProbe") or container.spec.get("livenessProbe")
    if not probe:
        return 0
    return int(probe.get("initialDelaySeconds", 0) + probe.get("periodSeconds", 10) * probe.get("failureThreshold", 3))


def ports_of(container: Container) -> set[str]:
    """Return the ports that a container declares or probes."""
    declared = (port["containerPort"] for port in container.spec.get("ports") or ())
    return set(map(str, [*declared, *(action["port"] for action in _probes(container).values())]))


def _moved_listeners(comparison: Comparison, old: Container, new: Container) -> Iterator[str]:
    """Report a setting and a declared port that agreed, and no longer do."""
    before = settings_of(comparison.before, old)
    after = settings_of(comparison.after, new)
    had = ports_of(old)
    has = ports_of(new)
    configured = {match[1] for value in after.values() if (match := LOCAL_PORT.fullmatch(value))}
    for setting in (one for one in before if one in after and LISTENING.search(one.name)):
        was = LOCAL_PORT.fullmatch(before[setting])
        now = LOCAL_PORT.fullmatch(after[setting])
        is_exposed = was[1] in has if was else has and before[setting] in ("0.0.0.0", "::")  # noqa: S104 - not bound
        if is_exposed and after[setting].startswith(("127.0.0.1", "localhost")):
            yield f"{setting} now listens on the loopback address, which probes and Services do not reach"
        elif was and now and was[1] in had and was[1] in has - configured:
            yield f"{setting} moves to port {now[1]}, but its ports or probes still have {was[1]}"
        elif was and now and was[1] in had and now[1] not in has and has - had - configured:
            yield f"{setting} has port {now[1]}, but its ports or probes move to {min(has - had - configured)}"
