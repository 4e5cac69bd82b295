"""Reports a first start that has failed, and is left in the cluster for inspection."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import click

from sextant._cluster.installed import installed
from sextant._cluster.invocation import to_type
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.workloads.rollout import is_awaited
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.diagnosis.collector import collect
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.report import format_findings, format_unreadable
from sextant._tools.diagnosis.rule import registered_rules
from sextant._tools.diagnosis.services import selector_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.sockets import application_sockets
from sextant._tools.project.builds.release import Release
from sextant._tools.project.errors import Cause, DevError
from sextant._tools.project.manifests.workloads import describe
from sextant._tools.project.sources.env_samples import uncopied_sample


class FailedStartError(DevError):
    """Workloads of a project that had no good version have failed. ``release`` is deployed, and the rest of it runs."""

    def __init__(self, message: str, release: Release) -> None:
        super().__init__(message)
        self.release = release


async def explain_failed_start(
    client: RestClient, release: Release, namespace: str, hints: Sequence[str] = (), *, is_local: bool = False
) -> FailedStartError:
    """Return the error that says what works and what ``why`` makes of the rest, and ends with the failures' causes."""
    workloads = {describe(change.obj): change.obj for change in release.applied if is_awaited(change.obj)}
    failed = [ObjectRef.of(obj) for name, obj in workloads.items() if name in release.failures]
    lines = [f"not working: {', '.join(release.failures)}"]
    if working := [name for name in workloads if name not in release.failures]:
        lines.append(f"{'working' if failed else 'running'}: {', '.join(working)}")
    lines += _next_steps(failed[0] if failed else None, namespace)
    # A failure at the wrong port has named its cause already.
    unclear = [ref for ref in failed if release.causes.get(f"{ref.kind.lower()}/{ref.name}") is not Cause.PORT]
    if unclear or not failed:
        not_run = (name for name, cause in release.causes.items() if cause is Cause.NOT_RUN)
        held_back = [name.partition("/")[2] for name in not_run if name not in workloads]
        lines += await diagnosis_lines(client, unclear, namespace, held_back, is_local=is_local)
    folders = [source.directory for source in release.project.sources if release.has_failed(source.name)]
    folders += [file.parent] if (file := release.project.contents.compose_file) else []
    if not (is_local and file):  # else the diagnosis has seen the folder
        lines += filter(None, map(uncopied_sample, dict.fromkeys(folders)))
    is_own = {name: release.causes.get(name) not in (Cause.NOT_RUN, Cause.DEPENDENCY) for name in release.failures}
    lines += [*(release.failures[name] for name in sorted(is_own, key=is_own.__getitem__)), *hints]
    return FailedStartError("\n".join(lines), release)


async def diagnosis_lines(
    client: RestClient,
    failed: list[ObjectRef],
    namespace: str,
    held_back: Sequence[str] = (),
    *,
    is_local: bool = False,
) -> list[str]:
    """Return what ``why`` finds about the ``failed`` workloads or, without any, about the namespace.

    The workloads named in ``held_back`` were never applied, so it is no fault that their Services select no pod.
    """
    try:
        snapshot = await collect(client, namespace, check_ports=True, sockets=application_sockets, is_local=is_local)
        lines = [*format_findings(_diagnose(snapshot, failed, held_back)), *format_unreadable(snapshot)]
    except (SextantError, TransportError) as error:
        return [f"there is no diagnosis: {one_sentence(error)}"]
    return ["", "diagnosis:", *map(click.unstyle, lines), ""] if lines else []


def _diagnose(snapshot: Snapshot, failed: list[ObjectRef], held_back: Sequence[str]) -> list[Finding]:
    """Return the findings about the ``failed`` workloads, without the log lines, which their failures quote already."""
    rules = registered_rules(installed())
    targets: list[ObjectRef | None] = [*failed] or [None]
    findings = dict.fromkeys(finding for target in targets for finding in diagnose(snapshot, target, rules))
    services = snapshot.all("Service")
    waiting = {ObjectRef.of(obj) for obj in services if selector_of(obj).get("app.kubernetes.io/name") in held_back}
    harmless = waiting - {finding.caused_by for finding in findings}
    return [
        replace(finding, evidence=tuple(item for item in finding.evidence if item.source != "log" or not failed))
        for finding in findings
        if finding.object not in harmless
    ]


def _next_steps(failed: ObjectRef | None, namespace: str) -> Iterator[str]:
    scope = ["-n", failed.namespace if failed else namespace]
    commands = [to_type("why", *scope), *([to_type("logs", *scope, str(failed))] if failed else [])]
    yield "there is no earlier version to go back to, so this one stays for inspection:"
    yield from (f"  {command}" for command in commands)
