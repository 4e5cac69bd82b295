"""A program fails on what an earlier run has left: a pid or lock file, or a half-made schema."""

import re
from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.apps import App
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.rules.failures import Failure
from sextant._tools.diagnosis.suspicions import data_folder
from sextant._tools.diagnosis.wording import listing, shorten

RUN_FILE = re.compile(r"[./_-](pid|lock|lck|sock)$", re.IGNORECASE)
_TAKEN = r"already|another \w+ .{0,40}running|in use|exists|\b(pid|lock) ?file"


def run_file(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain a failure by a lock or PID file that an earlier run has left.

    Trust the files that were seen. Where none could be, a named one must be in a place that outlasts a run.
    """
    if not app.container.last_exit or not (failure.kind == "lock" or failure.says(_TAKEN)):
        return
    named = list(filter(RUN_FILE.search, failure.paths))
    seen = app.snapshot.leftovers.get(app.pods[0])
    if seen is None:
        files = [path for path in named if app.is_docker or (app.mount_at(path) and failure.kind != "lock")]
    else:
        files = [path for path in seen if path in named or (not named and failure.says(r"running|\bpid|lock"))]
    if not files:
        return
    mount = app.mount_at(files[0])
    place = f"on {mount}" if mount else "in the container, which keeps its files when it stops"
    cause = f"{listing(files)} is {'' if seen else 'probably '}left from an earlier run, {place}"
    step = "Let its command remove that file before the server starts."
    yield failure.finding(cause, step if mount else f"{step} For now: {app.command('up -d --force-recreate')}")


def half_made_schema(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain a run that creates what exists, or a migration that misses what an older volume should have."""
    is_clash = failure.says(r"(relation|table|column|index|type|constraint)\b.{0,120} already exists|duplicate column")
    if not app.container.last_exit or not (is_clash or (failure.kind == "schema" and app.is_migrating)):
        return
    stores = [one for one in app.others if data_folder(one.container)] or [app]
    volumes = [(one, mount) for one in stores for mount in one.mounts if mount.source and not mount.is_read_only]
    if not is_clash and not any(_is_older(app, mount.source) for _, mount in volumes):
        return
    place = listing(f"{mount} of {one}" for one, mount in volumes) if volumes else "the database"
    cause = f"it probably meets the schema that an earlier run has left in {place}: {shorten(failure.text)}"
    yield failure.finding(cause, f"Repair the schema by hand: running it again does not help. {app.reset}")


def _is_older(app: App, claim: str) -> bool:
    created = meta.creation_timestamp(app.snapshot.get("PersistentVolumeClaim", app.ref.namespace, claim) or {})
    return bool(created) and app.snapshot.age(created) > app.snapshot.age(app.container.last_exit.get("startedAt")) + 30
