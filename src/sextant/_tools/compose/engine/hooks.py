"""A service's ``pre_start``, ``post_start`` and ``pre_stop``.

They are read from the files whenever they run, so one that is privileged, or whose container reaches beyond the
project, must be as it was approved for that container.
"""

import hashlib
from collections.abc import Iterable, Mapping

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.spec.capabilities import DEFAULT
from sextant._tools.compose import labels
from sextant._tools.compose.context import assignments
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, Stream, ignoring
from sextant._tools.compose.engine.lines import print_stream
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.engine.terminal import attach_to
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.printer import Printer

_LIMITS = ("Memory", "MemorySwap", "NanoCpus", "CpuPeriod", "CpuQuota", "CpusetCpus", "PidsLimit")


def privileged_digests(hooks: Mapping[str, Iterable[JSONObject]]) -> str:
    return ",".join(_digest(hook) for listed in hooks.values() for hook in listed if hook.get("privileged"))


def approved_digests(hooks: Mapping[str, Iterable[JSONObject]]) -> str:
    return ",".join(_unprivileged_digest(hook) for listed in hooks.values() for hook in listed)


def _unprivileged_digest(hook: JSONObject) -> str:
    return _digest(hook | {"privileged": False})


def _digest(hook: JSONObject) -> str:
    return hashlib.sha256(orjson.dumps(hook, option=orjson.OPT_SORT_KEYS)).hexdigest()


def run_hooks(project: Project, container: Container, kind: str, printer: Printer | None = None) -> None:
    """Run the commands of ``post_start`` or ``pre_stop`` in a container."""
    for hook in _hooks(project, container, kind):
        if code := run_hook(project, container, hook, printer):
            raise RefusalError(f"{container.service} hook exited with status {code}")


def run_hook(project: Project, container: Container, hook: JSONObject, printer: Printer | None) -> int:
    """Run one command in a container, and return its exit code."""
    engine = project.engine
    body = _process(project, hook) | {"Privileged": _is_privileged(project, container, hook)}
    path = f"/exec/{engine.post(f'{container.path}/exec', body=body)['Id']}"
    _print(engine.hijack(f"{path}/start", body={}), f"{container.short_name} ->", printer)
    return int(engine.get(f"{path}/json")["ExitCode"] or 0)


def run_pre_start(project: Project, container: Container, printer: Printer | None) -> None:
    """Run each command of ``pre_start`` in a new container that has the volumes and networks of ``container``."""
    engine = project.engine
    for index, hook in enumerate(_hooks(project, container, "pre_start")):
        hook_id = engine.post("/containers/create", body=_pre_start_body(project, container, hook))["Id"]
        path = f"/containers/{hook_id}"
        try:
            output = attach_to(engine, hook_id, has_stdin=False)
            engine.post(f"{path}/start")
            _print(output, f"{container.service} pre_start[{index}] ->", printer)
            code = engine.post(f"{path}/wait")["StatusCode"]
        finally:
            with ignoring(NOT_FOUND, CONFLICT):
                engine.delete(path, {"force": True, "v": True})
        if code:
            raise RefusalError(f'service "{container.service}" pre_start[{index}] exited with code {code}')
        if hook.get("per_replica") and len(project.containers([container.service], all=True)) > 1:
            project.output.warn(f"service {container.service}: ignoring pre_start.per_replica")


def _pre_start_body(project: Project, container: Container, hook: JSONObject) -> JSONObject:
    assert project.definition is not None, "it has the hook"
    inspected = project.engine.get(f"{container.path}/json")
    entry = project.definition.services[container.service]
    user = hook.get("user") or (inspected["Config"]["User"] if entry.get("user") else "")
    variables = entry.get("environment", {}) | hook.get("environment", {})
    identity = labels.PROJECT, labels.SERVICE, labels.WORKING_DIR, labels.CONFIG_FILES
    own_labels = {key: container.labels[key] for key in identity}
    return _process(project, hook | {"environment": variables, "user": user}) | {
        "Image": hook.get("image") or container.summary["Image"],
        "Labels": own_labels | {labels.ONE_OFF: "True", labels.CONTAINER_NAME: f"{container.name}-pre-start"},
        "HostConfig": {
            **_confinement(inspected["HostConfig"]),
            "Privileged": _is_privileged(project, container, hook),
            "VolumesFrom": [container.id],
            "NetworkMode": inspected["HostConfig"]["NetworkMode"],
        },
        "NetworkingConfig": {"EndpointsConfig": {name: {} for name in inspected["NetworkSettings"]["Networks"]}},
        "Sextant": _one_off_extension(inspected["Sextant"]) if container.place else None,
    }


def _one_off_extension(of_replica: JSONObject) -> JSONObject:
    extension = {key: of_replica[key] for key in ("Namespace", "Project", "Service", "Mounts", "PodLabels")}
    extension["PodLabels"]["sextant.dev/one-off"] = extension["PodLabels"].pop("app.kubernetes.io/name")
    return extension


def _confinement(host_config: JSONObject) -> JSONObject:
    """Return the settings that restrict a container, without those that give it more than Docker's defaults."""
    kept = {key: host_config[key] for key in ("CapDrop", "ReadonlyRootfs", "Tmpfs", *_LIMITS) if host_config.get(key)}
    return kept | {
        "CapAdd": [name for name in host_config["CapAdd"] or () if name.removeprefix("CAP_") in DEFAULT],
        "SecurityOpt": [text for text in host_config["SecurityOpt"] or () if not text.endswith("unconfined")],
    }


def _hooks(project: Project, container: Container, kind: str) -> list[JSONObject]:
    services = project.definition.services if project.definition else {}
    hooks = list(services.get(container.service, {}).get(kind, ()))
    approved = container.labels.get(labels.APPROVED_HOOKS)
    if approved is None or all(_unprivileged_digest(hook) in approved for hook in hooks):
        return hooks
    project.output.warn(f"ignoring {kind} of {container.name}: it needs an approval, at 'up --force-recreate'")
    return []


def _process(project: Project, hook: JSONObject) -> JSONObject:
    words = (name if value is None else f"{name}={value}" for name, value in hook.get("environment", {}).items())
    return {
        "Cmd": hook["command"],
        "User": hook.get("user", ""),
        "WorkingDir": hook.get("working_dir", ""),
        "Env": list(map("=".join, assignments(project, words).items())),
        "AttachStdout": True,
        "AttachStderr": True,
    }


def _is_privileged(project: Project, container: Container, hook: JSONObject) -> bool:
    is_approved = _digest(hook) in container.labels.get(labels.PRIVILEGED_HOOKS, "")
    if hook.get("privileged") and not is_approved:
        project.output.warn(f"a hook of {container.name} runs without privileges, for lack of an approval at its 'up'")
    return is_approved


def _print(output: Stream, name: str, printer: Printer | None) -> None:
    """Read a hook's output to its end."""
    if printer:
        print_stream(printer, name, output)
        return
    with output:
        for _ in output.pieces():
            pass
