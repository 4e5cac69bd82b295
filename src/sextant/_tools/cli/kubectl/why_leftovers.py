"""Asks the local Docker engine for the pid, lock and socket files that an earlier run has left in a container."""

import base64
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import orjson

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL
from sextant._tools.compose.engine.client import Engine, EngineError, ignoring
from sextant._tools.diagnosis.apps import App
from sextant._tools.diagnosis.causes.earlier_runs import RUN_FILE
from sextant._tools.diagnosis.rules.failures import Failure, failures
from sextant._tools.diagnosis.snapshot import Snapshot, Unreadable

_MAX_CONTAINERS = 10
_MAX_FILES = 4
_ADDED = 1


def with_leftovers(snapshot: Snapshot, socket: Path) -> Snapshot:
    """Look into the containers that have ended by themselves."""
    logged = snapshot.derived(failures)
    ended = [app for app in logged if app.state and app.container.terminated and not app.is_stopped]
    ended.sort(key=lambda app: not logged[app])
    found = {}
    unreadable = list(snapshot.unreadable)
    for app in ended[:_MAX_CONTAINERS]:
        try:
            found[app.pods[0]] = list(_leftovers(Engine(socket), app, logged[app]))
        except EngineError as error:
            unreadable.append(Unreadable("files", app.ref.namespace, error.message))
    return replace(snapshot, leftovers=found, unreadable=unreadable) if ended else snapshot


def _leftovers(engine: Engine, app: App, errors: list[Failure]) -> Iterator[str]:
    """Yield those that the errors name, or that the container's layer has gained, if they are older than its run."""
    route = f"/containers/{meta.labels(app.container.pod).get(CONTAINER_LABEL)}"
    named = [path for error in errors for path in error.paths]
    added = [change["Path"] for change in engine.get(f"{route}/changes") or () if change["Kind"] == _ADDED]
    run_age = app.snapshot.age(app.container.terminated.get("startedAt"))
    for path in list(filter(RUN_FILE.search, dict.fromkeys(named + added)))[:_MAX_FILES]:
        with ignoring(404), engine.stream("HEAD", f"{route}/archive", {"path": path}) as reply:
            status = orjson.loads(base64.b64decode(reply.headers["x-docker-container-path-stat"]))
            if app.snapshot.age(status["mtime"]) > run_age:
                yield path
