"""The runtime cannot create or start a container, or its postStart hook fails."""

import posixpath
import re
from collections.abc import Iterator

from sextant._tools.diagnosis.findings import Code, Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    Container,
    container_events,
    failed_exit,
    pod_finding,
    troubled_containers,
    volume_files,
    volume_source,
)
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import listing, shorten

UNHIDE = "If the image has that file, mount the volume elsewhere or with subPath."
_WAITING = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError", "PostStartHookError")
_MISSING_REFERENCE = re.compile(r"(secret|configmap) \".*\" not found|couldn't find key|failed to sync \w+ cache")
_LOW_MEMORY = "Raise the limit; the unit m means millibytes, Mi megabytes."
_NOT_SHARED = "a Bidirectional volume is not on a shared mount of the node"
_NO_MOUNT_POINT = "a volume is mounted inside a read-only volume that lacks the mount point"
_CANNOT_MOUNT = "a volume cannot be mounted at its path"
_FAILURES = (
    (
        "another copy of service .* runs on the data",
        "another copy of it runs on the same data",
        "Stop the copy that the message names. A workload then starts by itself.",
    ),
    (
        "(?i)no space left|space exceeded|DiskPressure|disk quota exceeded",
        "the node's disk is full, or was until just now",
        "Free some space on the disk that 'sextant status' names. A restart policy keeps trying by itself.",
    ),
    (
        "(?i)bind: cannot assign requested address",
        "the address of a published port is not one of this machine's",
        "Give the machine the address in the message, or correct it. A restart policy keeps trying by itself.",
    ),
    (
        "PostStartHook",
        "its postStart hook fails",
        "See why in the message and the log: the container is killed when the hook fails.",
    ),
    ("non-numeric user", "runAsNonRoot is set, but the image's user is not numeric", "Set securityContext.runAsUser."),
    (
        "runAsNonRoot|non-root policy",
        "runAsNonRoot is set, but it would run as root",
        "Set securityContext.runAsUser to a non-zero ID.",
    ),
    (
        "OOM-killed|memory limit too low|cannot allocate memory",
        "its memory limit of {memory} is too low",
        _LOW_MEMORY,
    ),
    ("no command specified", "neither it nor its image has a command", "Set command."),
    ("chdir", "its workingDir cannot be entered", "Correct workingDir."),
    (
        "not on a shared mount",
        _NOT_SHARED,
        "Run 'mount --make-rshared /' on the node, or remove mountPropagation.",
    ),
    (
        "(error mounting|mountpoint).*(mkdir|open).*read-only file system",
        _NO_MOUNT_POINT,
        "Mount one of them elsewhere, or the outer one without readOnly and subPath. No volume belongs at /.",
    ),
    (
        "error mounting|subPath|mountpoint",
        _CANNOT_MOUNT,
        "Mount a file on a file and a directory on a directory; subPath must name an existing key.",
    ),
    (
        "exec format error",
        "its command {command} is not a program for this node",
        "Build the image for the node's CPU, or give the script a #! line.",
    ),
    (
        "exec.*permission denied",
        "its command {command} is not executable",
        "If it is the right file, make it executable; for a ConfigMap volume, set defaultMode: 0755.",
    ),
    (
        "executable file not found|exec.*no such file",
        "its command {command} is not found in the image",
        "Correct command (one list item for the program, one for each argument), or the image if it should have it.",
    ),
    (
        "the image of container .* is no longer on this node",
        "its image is no longer on this node",
        "Provide the image as the message says. Then start the container, unless its restart policy does.",
    ),
)


def start_failure(snapshot: Snapshot, container: Container) -> str:
    """Return the message of the container's failure to start, or ""."""
    ended = failed_exit(snapshot, container)
    if container.waiting.get("reason") in _WAITING:
        return f"{container.waiting['reason']}: {container.waiting.get('message', '')}"
    if ended.get("reason") in ("StartError", "ContainerCannotRun"):
        return f"{ended['reason']}: {ended.get('message', '')}"
    hooks = container_events(snapshot, container, "FailedPostStartHook") if ended else []
    return f"FailedPostStartHook: {hooks[-1].get('message', '')}" if hooks else ""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container in snapshot.derived(troubled_containers):
        message = start_failure(snapshot, container)
        if message and not _MISSING_REFERENCE.search(message):
            yield _explain(snapshot, container, message)


def _explain(snapshot: Snapshot, container: Container, message: str) -> Finding:
    """Return the finding for a failed start, with the mounts that may hide its command or its working directory."""
    named = re.search(r'exec:? \\?"?([^"\\:]+)', message)
    command = named[1] if named else next(iter(container.spec.get("command") or ()), "")
    cause, step = _translate(container, message, command)
    evidence = [Evidence("status", shorten(message, 600), ObjectRef.of(container.pod), container.name)]
    path = container.spec.get("workingDir", "")
    path = f"{path}/" if "chdir" in message else posixpath.normpath(posixpath.join(path, command))
    hiding = shadowing_mounts(container, path) if "/" in command or "chdir" in message else []
    evidence += hiding
    if hiding and "no such file" in message:
        cause = f"{cause.removesuffix(' in the image')}: {hiding[-1].text}"
        step = f"{UNHIDE} If not, correct the path or add the file to the volume."
        evidence += (Evidence("spec", text) for text in mounted_sources(snapshot, container, path))
    cause = f"{container.title} cannot start: {cause}"
    return pod_finding(snapshot, container.pod, cause, step, evidence, depends_on=[ObjectRef.of(container.pod)])


def _translate(container: Container, message: str, command: str) -> tuple[str, str]:
    """Return the cause and the next step for the kubelet's or the runtime's message."""
    memory = str(container.limit("memory") or "")
    for pattern, template, step in _FAILURES:
        if re.search(pattern, message):
            cause = template.format(command=f'"{shorten(command, 80)}"', memory=memory or None)
            if template in (_NOT_SHARED, _NO_MOUNT_POINT, _CANNOT_MOUNT):
                cause = _with_mounts(cause, container, message)
            return cause, step
    if memory.endswith("m") or (memory.isdecimal() and len(memory) < 7):
        return f"its memory limit of {memory} is too low", _LOW_MEMORY
    cause = shorten(message.rpartition(": ")[2])
    if "volume" in cause:
        cause = _with_mounts(cause, container, message)
    return cause, "Correct the container's spec as the message says."


def _with_mounts(cause: str, container: Container, message: str) -> str:
    involved = _mounts_named(container, message)
    return f"{cause} ({listing(involved)})" if involved else cause


def _mounts_named(container: Container, message: str) -> list[str]:
    """Name the volumes that are mounted at or above the path at which the runtime failed to mount."""
    failed = re.search(r'(?:rootfs at|mountpoint for) \\?"?(/[^"\\\s]*)', message)
    return [
        f"volume {mount['name']} at {mount['mountPath']}"
        for mount in container.mounts
        if (
            f"{failed[1]}/".startswith(f"{mount['mountPath'].rstrip('/')}/")
            if failed
            else f'"{mount["name"]}"' in message
        )
    ]


def mounted_sources(snapshot: Snapshot, container: Container, text: str) -> Iterator[str]:
    """Name the ConfigMaps and Secrets that are mounted at a path which ``text`` mentions, with their files."""
    for mount in container.mounts:
        kind, name, _ = volume_source(container.pod, mount["name"])
        if kind and mount["mountPath"] in text:
            files = volume_files(snapshot, container.pod, mount["name"])
            yield f"{mount['mountPath']} comes from {kind} {name}" + (f", which has {listing(files)}" if files else "")


def shadowing_mounts(container: Container, text: str) -> list[Evidence]:
    """Describe the volumes that are mounted over a path that ``text`` mentions."""
    return [
        Evidence("spec", f"volume {mount['name']} is mounted at {path}, and hides what the image has there").coded(
            Code.HIDDEN_BY_MOUNT
        )
        for mount in container.mounts
        if (path := mount["mountPath"].rstrip("/")) and f"{path}/" in text and not mount.get("subPath")
    ]
