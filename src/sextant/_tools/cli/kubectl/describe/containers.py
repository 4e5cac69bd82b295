"""``describe`` output for containers and volumes."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.cli.kubectl.describe.generic import date
from sextant._tools.cli.kubectl.describe.text import Lines


def containers(lines: Lines, title: str, found: list[JSONObject], statuses: list[JSONObject], level: int) -> None:
    """Write the ``describe`` section ``title`` for the containers ``found``, at the indentation ``level``.

    Each is shown with its entry in ``statuses``, if it has one.
    """
    if not found:
        return
    lines.put(f"{title}:", level)
    states = {status["name"]: status for status in statuses}
    for container in found:
        lines.put(f"{container['name']}:", level + 1)
        _container(lines, container, states.get(container["name"]), level + 2)


def _container(lines: Lines, container: JSONObject, status: JSONObject | None, level: int) -> None:
    if status:
        lines.field("Container ID", status.get("containerID"), level)
    lines.field("Image", container.get("image"), level)
    if status:
        lines.field("Image ID", status.get("imageID"), level)
    ports = container.get("ports") or []
    lines.field("Port", ", ".join(f"{port['containerPort']}/{port.get('protocol', 'TCP')}" for port in ports), level)
    lines.field(
        "Host Port", ", ".join(f"{port.get('hostPort', 0)}/{port.get('protocol', 'TCP')}" for port in ports), level
    )
    for name in ("command", "args"):
        if container.get(name):
            lines.put(f"{name.title()}:", level)
            for word in container[name]:
                lines.put(str(word).replace("\n", "\\n"), level + 1)
    if status:
        _state(lines, "State", status.get("state") or {}, level)
        if status.get("lastState"):
            _state(lines, "Last State", status["lastState"], level)
        lines.field("Ready", str(bool(status.get("ready"))), level)
        lines.field("Restart Count", str(status.get("restartCount", 0)), level)
    _resources(lines, container.get("resources") or {}, level)
    for name in ("livenessProbe", "readinessProbe", "startupProbe"):
        if container.get(name):
            lines.field(name.removesuffix("Probe").title(), probe(container[name]), level)
    _environment(lines, container, level)
    mounts = [
        f"{mount['mountPath']} from {mount['name']} ({'ro' if mount.get('readOnly') else 'rw'}"
        + (f',path="{mount["subPath"]}")' if mount.get("subPath") else ")")
        for mount in container.get("volumeMounts") or ()
    ]
    _listed(lines, "Mounts", mounts, level)


def _state(lines: Lines, title: str, state: JSONObject, level: int) -> None:
    name = next(iter(state), "waiting")
    detail = state.get(name) or {}
    lines.field(title, name.capitalize(), level)
    if detail.get("reason"):
        lines.field("Reason", detail["reason"], level + 1)
    if detail.get("message"):
        lines.field("Message", detail["message"], level + 1)
    if name == "terminated":
        lines.field("Exit Code", str(detail.get("exitCode", 0)), level + 1)
    for key in ("startedAt", "finishedAt"):
        if detail.get(key):
            lines.field(key.removesuffix("At").title(), date(detail[key]), level + 1)


def _resources(lines: Lines, resources: JSONObject, level: int) -> None:
    for name in ("limits", "requests"):
        if resources.get(name):
            lines.put(f"{name.title()}:", level)
            for resource, quantity in sorted(resources[name].items()):
                lines.field(resource, quantity, level + 1)


def probe(found: JSONObject) -> str:
    """Format a probe, as in ``http-get http://:8080/healthz delay=0s timeout=1s period=10s #success=1 #failure=3``."""
    http, tcp = found.get("httpGet"), found.get("tcpSocket")
    if http:
        scheme = str(http.get("scheme", "HTTP")).lower()
        what = f"http-get {scheme}://{http.get('host', '')}:{http['port']}{http.get('path', '/')}"
    elif tcp:
        what = f"tcp-socket {tcp.get('host', '')}:{tcp['port']}"
    elif found.get("grpc"):
        what = f"grpc <pod>:{found['grpc']['port']}"
    else:
        what = f"exec {(found.get('exec') or {}).get('command', [])}"
    return (
        f"{what} delay={found.get('initialDelaySeconds', 0)}s timeout={found.get('timeoutSeconds', 1)}s "
        f"period={found.get('periodSeconds', 10)}s #success={found.get('successThreshold', 1)} "
        f"#failure={found.get('failureThreshold', 3)}"
    )


def _environment(lines: Lines, container: JSONObject, level: int) -> None:
    sources = []
    for source in container.get("envFrom") or ():
        for key, kind in (("configMapRef", "ConfigMap"), ("secretRef", "Secret")):
            if key in source:
                sources.append(f"{source[key]['name']}\t{kind}\tOptional: {bool(source[key].get('optional'))}")
    if sources:
        _listed(lines, "Environment Variables from", sources, level)
    _listed(
        lines,
        "Environment",
        [f"{variable['name']}:\t{_variable(variable)}" for variable in container.get("env") or ()],
        level,
    )


def _variable(variable: JSONObject) -> str:
    source = variable.get("valueFrom") or {}
    if reference := source.get("fieldRef"):
        return f" ({reference.get('apiVersion', 'v1')}:{reference['fieldPath']})"
    for key, kind in (("configMapKeyRef", "config map"), ("secretKeyRef", "secret")):
        if reference := source.get(key):
            return f"<set to the key '{reference['key']}' of {kind} '{reference['name']}'>"
    if reference := source.get("resourceFieldRef"):
        return f"{reference.get('containerName', '')} ({reference['resource']})"
    return str(variable.get("value", ""))


def _listed(lines: Lines, title: str, texts: list[str], level: int) -> None:
    if not texts:
        lines.field(title, None, level)
        return
    lines.put(f"{title}:", level)
    for text in texts:
        lines.put(text, level + 1)


_VOLUMES = {
    "configMap": ("ConfigMap", "a volume populated by a ConfigMap"),
    "secret": ("Secret", "a volume populated by a Secret"),
    "emptyDir": ("EmptyDir", "a temporary directory that shares a pod's lifetime"),
    "hostPath": ("HostPath", "bare host directory volume"),
    "projected": ("Projected", "a volume that contains injected data from multiple sources"),
    "downwardAPI": ("DownwardAPI", "a volume populated by information about the pod"),
    "persistentVolumeClaim": ("PersistentVolumeClaim", "a reference to a PersistentVolumeClaim in the same namespace"),
}
_VOLUME_FIELDS = {
    "configMap": {"name": "Name", "optional": "Optional"},
    "secret": {"secretName": "SecretName", "optional": "Optional"},
    "emptyDir": {"medium": "Medium", "sizeLimit": "SizeLimit"},
    "hostPath": {"path": "Path", "type": "HostPathType"},
    "persistentVolumeClaim": {"claimName": "ClaimName", "readOnly": "ReadOnly"},
}


def volumes(lines: Lines, found: list[JSONObject] | None, level: int = 0) -> None:
    if not found:
        lines.field("Volumes", None, level)
        return
    lines.put("Volumes:", level)
    for volume in found:
        kind = next((key for key in volume if key != "name"), "emptyDir")
        name, meaning = _VOLUMES.get(kind, (kind, "a volume of this type"))
        lines.put(f"{volume['name']}:", level + 1)
        lines.field("Type", f"{name} ({meaning})", level + 2)
        for key, text in _VOLUME_FIELDS.get(kind, {}).items():
            value = (volume[kind] or {}).get(key, False if key in {"optional", "readOnly"} else "")
            lines.field(text, str(value), level + 2)
