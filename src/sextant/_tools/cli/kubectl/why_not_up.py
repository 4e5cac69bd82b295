"""Why the folder's Compose project, or a service of it, is not in the cluster, where the rules would see it."""

from collections.abc import Collection
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.secrets import mask_secrets
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.projects import list_services
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.kinds.project_updates import Update, updates_in
from sextant._shared.kube.kinds.projects import RECORD_PREFIX, resource_name
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.cli.kubectl.other_projects import projects_here, readable_records
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.why_targets import is_deployed
from sextant._tools.compose.definition import Choice, Definition, load_definition
from sextant._tools.diagnosis.apps import PROJECT_KIND
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.project.records import Record

_RULE = "compose-not-up"
_UP = "'sextant compose up'"


async def obstacles(session: Session, layout: Layout, service: str = "") -> list[Finding]:
    """Return what keeps a ``service``, or any, from being deployed. If none is deployed, there is always a finding."""
    records = projects_here(await readable_records(session))
    deployed = [record for record in records if await is_deployed(session, record)]
    of_compose = [record for record in deployed or records if record.compose_name]
    builds = [finding for record in of_compose for finding in await _unfinished_builds(session, record)]
    if builds or deployed:
        return [finding for finding in builds if not deployed or service in ("", finding.service)]
    match read_files(next(iter(of_compose), None)):
        case Definition() as definition:
            cause = "the project is not running: it was not started, was taken down, or 'up' failed before deploying"
            step = f"Run {_UP}, which starts it or says why it cannot."
            evidence = await _missing_images(definition, layout)
            return [_finding(definition.name, cause, step, evidence)]
        case Finding() as refusal:
            return [refusal]
    return []


def read_files(record: Record | None = None) -> Definition | Finding | None:
    """Return the folder's project, or why ``up`` would refuse its files; None if it has no Compose file."""
    try:
        folder = Path.cwd()
    except FileNotFoundError:
        return None
    try:
        if definition := load_definition(_choice(record)):
            from sextant._tools.project.workloads.translation import translate_model

            definition.require_complete(())
            translate_model(definition.model, definition.boundary, is_local=True, honours_all_build_keys=True)
    except (SextantError, OSError) as error:
        problem, _, details = mask_secrets(str(error)).partition("\n")
        evidence = (Evidence("spec", details),) if details else ()
        return _finding(folder.name, f"the project cannot start: {problem}", f"Correct that, and run {_UP}.", evidence)
    return definition


def _choice(record: Record | None) -> Choice:
    """Choose the files of the last attempt, if they are still there."""
    if record and all(Path(name).exists() for name in record.compose_files):
        return Choice(record.compose_files, record.compose_name)
    return Choice()


async def _unfinished_builds(session: Session, record: Record) -> list[Finding]:
    """Return the builds without success of the services that are not deployed."""
    stored = await find(session.client, CONFIGMAPS, RECORD_PREFIX + record.name, record.namespace) or {}
    builds = updates_in(stored.get("data") or {}, "build")
    names = {name for name, build in builds.items() if build.outcome in ("failed", "running")}
    if not names:
        return []
    names -= {
        resource_name(one.name)
        for one in await list_services(session.client, record.name, record.namespace, includes_containers=True)
    }
    unread: tuple[Evidence, ...] = ()
    try:
        keys = _still_built(record, names)
    except (SextantError, OSError) as error:  # the files may need the flags or variables that 'up' had
        keys, reason = sorted(names), mask_secrets(one_sentence(error))
        unread = (Evidence("spec", f"the Compose files may no longer build it; they could not be read: {reason}"),)
    return [_build_finding(record, key, builds[resource_name(key)], *unread) for key in keys]


def _still_built(record: Record, names: Collection[str]) -> list[str]:
    """Return the keys of the services ``names``, without those that the files no longer build."""
    if definition := load_definition(_choice(record)):
        return [key for key in definition.services if resource_name(key) in names and definition.builder_of(key)]
    return sorted(names)


def _build_finding(record: Record, service: str, build: Update, *unread: Evidence) -> Finding:
    if build.outcome == "running":
        cause, step = "its build has not finished", f"Wait for it or, if it was killed, run {_UP}."
    else:
        cause, step = "its last build failed", f"Correct the Dockerfile or what it uses, and run {_UP}."
    evidence = (Evidence("log", build.error), *unread) if build.error else unread
    return _finding(record.compose_name, f"it is not running, as {cause}", step, evidence, service)


async def _missing_images(definition: Definition, layout: Layout) -> tuple[Evidence, ...]:
    """Name the images that the node lacks. A pull that fails during ``up`` leaves no other trace."""
    from sextant._cluster.images import NodeImageStore

    pulled = (key for key, service in definition.services.items() if "image" in service)
    images = sorted({definition.image(key) for key in pulled if not definition.builder_of(key)})
    node = NodeImageStore(layout)
    try:
        missing = [image for image in images if not await node.has(image)]
    except (SextantError, TransportError, OSError) as error:
        return (Evidence("status", f"its images could not be looked up: {one_sentence(error)}"),)
    if not missing:
        return ()
    return (Evidence("status", f"not pulled: {listing(missing, 8)}; 'sextant compose pull' says if that fails"),)


def _finding(project: str, cause: str, step: str, evidence: tuple[Evidence, ...], service: str = "") -> Finding:
    ref = ObjectRef(PROJECT_KIND, "", project)
    return Finding(ref, cause, step, evidence, rule=_RULE, service=service, project=project, compose_rule=_RULE)
