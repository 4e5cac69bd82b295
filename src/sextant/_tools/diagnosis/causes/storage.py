"""A service's files have the wrong owner or are another service's."""

import posixpath
import re
import shlex
from collections.abc import Iterator
from dataclasses import replace

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.apps import App, Mount, apps
from sextant._tools.diagnosis.findings import Evidence, Finding
from sextant._tools.diagnosis.pods import is_ready
from sextant._tools.diagnosis.rules.failures import MISSING, Failure, all_errors, failures
from sextant._tools.diagnosis.rules.line_ends import mounted_keys
from sextant._tools.diagnosis.snapshot import Access, Snapshot
from sextant._tools.diagnosis.wording import listing

_WRITE = r"(?<![\w/.-])(creat|writ|sav(e|ing)|stor(e|ing)|mkdir|touch|upload|unlink|renam|remov|mov(e|ing)|file_put)"
_SQLITE_FILE = re.compile(r"^(?:sqlite[\w+]*:///|file:)?([\w./-]+\.(?:db|sqlite3?))$")
_DATA_FOLDER = r"/var/lib/|/data\b"
_SECRETS = "/run/secrets/"


def quiet_denials(snapshot: Snapshot) -> Iterator[Finding]:
    """Report a failed use of a mount whose owner still forbids it, even if it was logged once and work goes on."""
    for app, own in snapshot.derived(failures).items():
        mounted = (error for error in all_errors(app) if any(map(app.mount_at, error.paths)))
        denials = (finding for error in mounted for finding in wrong_owner(app, error))
        if not own and (finding := next(denials, None)):
            yield replace(finding, severity="warning")


def wrong_owner(app: App, failure: Failure) -> Iterator[Finding]:
    """Compare the owner and mode of the paths in a denial or a failed write with the user that the program has."""
    is_denied = failure.kind == "permission" and app.container.last_exit.get("exitCode") != 126
    is_write = failure.kind in ("", "file") and failure.says(_WRITE)
    if not (is_denied or is_write):
        return
    for path in failure.paths:
        access = app.snapshot.access.get((app.pods[0], path))
        mount = app.mount_at(path)
        if not access or access.may_write or not (is_denied or mount):
            continue
        if not (mount and mount.is_read_only and access.may_read):
            place = f"; it is on {mount}" if mount else ""
            yield failure.finding(_denial(access) + place, ownership_step(app, mount))


def ownership_step(app: App, mount: Mount | None) -> str:
    if not app.is_docker:
        return "Give its user access: by the path's owner and mode, runAsUser, or for a volume fsGroup."
    if not mount:
        return f"Create and chown that path in the Dockerfile, or change user in {app.file}."
    if mount.host_path:
        step = f"Correct the owner and mode of {mount.source}, or change user in {app.file}."
        reclaim = f"sextant reclaim {shlex.quote(mount.source)}"
        return f"{step} If Sextant runs without root, stop the containers and take their files back: {reclaim}"
    step = "A new volume gets the owner that the folder has in the image, or else root."
    return f"{step} Create and chown the folder in the Dockerfile, and chown the existing volume once."


def unwritable_mounts(app: App) -> Iterator[str]:
    for mount in app.mounts:
        access = app.snapshot.access.get((app.pods[0], mount.target))
        if access and not access.may_write and not mount.is_read_only:
            yield _denial(access)


def _denial(access: Access) -> str:
    verb = "write to" if access.may_read else "read"
    owner = f"user {access.owner}" if access.owner else "root"
    return f"its user {access.user} may not {verb} {access.path}, which belongs to {owner} with mode {access.mode:o}"


def _ungranted_secret(app: App, failure: Failure) -> Iterator[Finding]:
    if not failure.says(MISSING):
        return
    for path in failure.paths:
        if app.is_compose and path.startswith(_SECRETS) and not app.mount_at(path):
            given = listing(posixpath.basename(one.target) for one in app.mounts if one.target.startswith(_SECRETS))
            cause = f"it reads the secret {path.removeprefix(_SECRETS)}, but its secrets are: {given}"
            yield failure.finding(cause, f"List it under the secrets of {app} in {app.file}, by that name.")


def _shared_data(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain a lock by another pod on the same files, which may be a replica or its own predecessor."""
    if failure.kind != "lock":
        return
    for mount in app.mounts:
        is_named = any(map(mount.covers, failure.paths)) or not failure.paths or re.match(_DATA_FOLDER, mount.target)
        users = (one for one in apps(app.snapshot) if one.project == app.project and mount in one.mounts)
        sharers = [
            (one, pod) for one in users for pod in one.replicas if pod is not app.container.pod and is_ready(pod)
        ]
        if not mount.source or not is_named:
            continue
        for other, pod in sharers:
            holder = app.worded(str(other), f"pod {meta.name(pod)}")
            cause = f"its data is locked, and {holder} runs on the same files through {mount}"
            step = "Let one pod at a time use the volume: one replica with the Recreate strategy, or a StatefulSet."
            yield failure.finding(cause, app.worded(f"Give each server a volume of its own in {app.file}.", step))


def _mounted_elsewhere(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain a missing file that the service has at another path, or that only another service has mounted."""
    if not failure.says(MISSING) or failure.kind == "interpreter":
        return
    for path in failure.paths:
        name = posixpath.basename(path)
        if app.mount_at(path) or not path.startswith("/") or "." not in name:
            continue
        for mount in (mount for mount in app.mounts if mount.host_path):
            source = app.snapshot.files.get(mount.host_path)
            if name in (posixpath.basename(mount.host_path), *(source.entries if source else ())):
                cause = f"it looks for {path}, but {mount} puts {name} elsewhere"
                yield failure.finding(cause, f"Make the path, working_dir and that mount agree in {app.file}.")
        for ref, _, actual, _ in mounted_keys(app.snapshot, app.container):
            if posixpath.basename(actual) == name:
                cause = f"it looks for {path}, but {ref} puts that file at {actual}"
                yield failure.finding(cause, f"Make the path and the mount agree in {app.file}.")
        if app.is_built or failure.says("connect"):
            continue
        for other in app.others:
            if (theirs := other.mount_at(path)) and theirs.source:
                cause = f"it looks for {path}, but lacks {theirs} that {other} has"
                yield failure.finding(cause, f"If they are to share those files, mount it in both in {app.file}.")


def _sqlite_file(app: App, failure: Failure) -> Iterator[Finding]:
    if not failure.says("unable to open database file"):
        return
    named = (path for value in app.variables.values() for path in _SQLITE_FILE.findall(value[:500]))
    cause = f"SQLite cannot open {next(named, 'its file')}: the folder is missing, or its user may not write there"
    mounts = listing(mount for mount in app.mounts if mount.source)
    facts = (Evidence("spec", text) for text in (f"it has: {mounts}", *unwritable_mounts(app)))
    yield failure.finding(cause, f"Compare that path with working_dir and volumes in {app.file}.", *facts)


CAUSES = (_sqlite_file, _ungranted_secret, _shared_data, _mounted_elsewhere)
