"""``delete``: delete objects and wait until they are gone."""

import contextlib
from dataclasses import dataclass

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import SelectorError, parse_selector
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.apply.manifests import fetch_manifests
from sextant._shared.kube.client.discovery import UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._tools.cli.errors import report
from sextant._tools.cli.kubectl.apply import locate
from sextant._tools.cli.kubectl.other_projects import warn_of_other_projects
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import qualified, resolve, scope, spoken
from sextant._tools.cli.output import show

POLL_SECONDS = 0.1
PROPAGATION = {"background": "Background", "foreground": "Foreground", "orphan": "Orphan"}
FORCE_WARNING = (
    "Warning: Immediate deletion does not wait for confirmation that the running resource has been terminated. "
    "The resource may continue to run on the cluster indefinitely."
)


@dataclass(frozen=True, slots=True)
class DeletionRequest:
    """The flags of ``delete``."""

    files: tuple[str, ...] = ()
    recursive: bool = False
    selector: str = ""
    field_selector: str = ""
    all: bool = False
    all_namespaces: bool = False
    cascade: str = "background"
    grace_period: int = -1
    now: bool = False
    force: bool = False
    wait: bool = True
    timeout: float = 0.0
    ignore_not_found: bool = False
    dry_run: str = "none"
    output: str = ""

    @property
    def grace_seconds(self) -> int | None:
        """The grace period to send. As in kubectl, it is 0 only with --force."""
        if self.now or (self.grace_period == 0 and not self.force):
            return 1
        if self.force and self.grace_period < 0:
            return 0
        return self.grace_period if self.grace_period >= 0 else None


@dataclass(frozen=True, slots=True)
class DeletionTarget:
    """One object to delete."""

    resource: ResourceType
    namespace: str
    name: str


class Deleter:
    """Runs one ``delete`` command. Missing objects are reported and set exit code 1; the rest are still deleted."""

    def __init__(self, request: DeletionRequest) -> None:
        self._request = request
        self._failed = False

    async def run(self, session: Session, words: tuple[str, ...]) -> int:
        if words and self._request.files:
            raise click.ClickException(
                "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"
            )
        victims = await (self._from_files(session) if self._request.files else self._from_words(session, words))
        if self._request.force and self._request.grace_seconds == 0:
            show(FORCE_WARNING, err=True)
        await _warn_of_owners(session, victims)
        asked = [(victim, await self._delete(session, victim)) for victim in victims]
        gone = [(victim, uid) for victim, uid in asked if uid is not None]
        if not victims and not self._failed:
            show("No resources found", err=True)
        if self._request.wait and self._request.dry_run == "none" and not self._request.force:
            await self._wait(session, gone)
        return exit_codes.FAILURE if self._failed else exit_codes.OK

    async def _from_files(self, session: Session) -> list[DeletionTarget]:
        """Return the objects of the manifests. As in kubectl, -l is matched with a manifest's own labels."""
        try:
            selector = parse_selector(self._request.selector)
        except SelectorError as error:
            raise click.ClickException(f"invalid label selector {self._request.selector!r}: {error}") from error
        if self._request.field_selector:
            show("warning: --field-selector has no effect with -f", err=True)
        found = []
        for manifest in await fetch_manifests(self._request.files, recursive=self._request.recursive):
            if not selector.matches(meta.labels(manifest.obj)):
                continue
            try:
                resource, obj = await locate(session, manifest)
            except UnknownResourceError as error:
                self._failed = self._failed or not self._request.ignore_not_found
                show(f'error: unable to recognize "{manifest.source}": {error}', err=True)
            else:
                found.append(DeletionTarget(resource, obj["metadata"].get("namespace", ""), manifest.name))
        return found

    async def _from_words(self, session: Session, words: tuple[str, ...]) -> list[DeletionTarget]:
        request = self._request
        targets = await resolve(session, words)
        by_selection = bool(request.selector or request.field_selector or request.all)
        found: list[DeletionTarget] = []
        for target in targets:
            namespace = scope(target, session.namespace, all_namespaces=request.all_namespaces)
            if target.names and by_selection:
                raise click.ClickException("name cannot be provided when a selector or --all is specified")
            if not target.names and not by_selection:
                raise click.ClickException("resource(s) were provided, but no name was specified")
            found += [DeletionTarget(target.type, namespace, name) for name in target.names]
            if by_selection:
                selection = Selection(request.selector, request.field_selector, metadata_only=True)
                async for page in session.client.list_pages(target.type, namespace, selection=selection):
                    found += [
                        DeletionTarget(target.type, item["metadata"].get("namespace", ""), item["metadata"]["name"])
                        for item in page["items"]
                    ]
        return found

    async def _delete(self, session: Session, victim: DeletionTarget) -> str | None:
        """Delete an object and print the result. Return its UID, or None if it did not exist."""
        request = self._request
        options = DeleteOptions(
            PROPAGATION[request.cascade], request.grace_seconds, dry_run=request.dry_run == "server"
        )
        uid = ""
        try:
            if request.dry_run == "client":
                await session.client.get(victim.resource, victim.name, victim.namespace)
            else:
                answer = await session.client.delete(victim.resource, victim.name, victim.namespace, options=options)
                is_status = answer.get("kind") == "Status"
                uid = str((answer.get("details" if is_status else "metadata") or {}).get("uid", ""))
        except StatusError as error:
            if not (is_not_found(error) and request.ignore_not_found):
                self._failed = True
                report(error)
            return None
        show(self._verdict(victim))
        return uid

    def _verdict(self, victim: DeletionTarget) -> str:
        if self._request.output == "name":
            return qualified(victim.resource, victim.name)
        forced = "force deleted" if self._request.force and self._request.grace_seconds == 0 else "deleted"
        where = f" from {victim.namespace} namespace" if victim.namespace else ""
        suffix = {"none": "", "client": " (dry run)", "server": " (server dry run)"}[self._request.dry_run]
        return f"{spoken(victim.resource, victim.name)} {forced}{where}{suffix}"

    async def _wait(self, session: Session, gone: list[tuple[DeletionTarget, str]]) -> None:
        deadline = session.clock.monotonic() + self._request.timeout if self._request.timeout > 0 else None
        for victim, uid in gone:
            while await _exists(session, victim, uid):
                if deadline is not None and session.clock.monotonic() >= deadline:
                    where = qualified(victim.resource, victim.name)
                    raise click.ClickException(f"timed out waiting for the condition on {where}")
                await session.clock.sleep(POLL_SECONDS)


async def _warn_of_owners(session: Session, victims: list[DeletionTarget]) -> None:
    chosen = set(victims)
    of_projects = Selection(labels=PROJECT_LABEL, metadata_only=True)
    for resource, namespace in dict.fromkeys((one.resource, one.namespace) for one in victims if one.namespace):
        with contextlib.suppress(StatusError):  # what cannot be listed may still be deleted
            listed = (await session.client.list(resource, namespace, selection=of_projects))["items"] or ()
            objects = [obj for obj in listed if DeletionTarget(resource, namespace, meta.name(obj)) in chosen]
            await warn_of_other_projects(session, resource.kind, objects)


async def _exists(session: Session, victim: DeletionTarget, uid: str) -> bool:
    """Whether the object with this UID still exists. A new object with the same name does not count."""
    current = await find(session.client, victim.resource, victim.name, victim.namespace)
    return current is not None and uid in {"", current["metadata"]["uid"]}
