"""Reports a first start that has failed, and is left in the cluster for inspection."""

import posixpath
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

import click

from sextant._diagnosis.collector import collect
from sextant._diagnosis.engine import diagnose
from sextant._diagnosis.findings import Finding, ObjectRef
from sextant._diagnosis.report import format_findings, format_unreadable
from sextant._diagnosis.rule import registered_rules
from sextant._diagnosis.services import selector_of
from sextant._diagnosis.snapshot import Snapshot
from sextant.api._workloads.rollout import is_awaited
from sextant.client.rest import RestClient
from sextant.cluster.installed import installed
from sextant.cluster.invocation import to_type
from sextant.dev.env_samples import uncopied_sample
from sextant.dev.errors import Cause, DevError
from sextant.dev.project import BuildKind
from sextant.dev.release import Release
from sextant.dev.target import Target
from sextant.dev.workloads import describe, users_of
from sextant.foundation.errors import SextantError, one_sentence
from sextant.wire.http.messages import TransportError

_MISSING_MODULE = re.compile(r"Cannot find (module|package)|MODULE_NOT_FOUND|: (command )?not found|code 127\b")


class FailedStartError(DevError):
    """Workloads of a project that had no good version have failed. ``release`` is deployed, and the rest of it runs."""

    def __init__(self, message: str, release: Release) -> None:
        super().__init__(message)
        self.release = release


def missing_image_hints(release: Release, target: Target) -> list[str]:
    """Say how to build the Compose images that the node did not get, if no service builds some Dockerfile."""
    contents = release.project.contents
    built = {source.directory for source in contents.compose.sources}
    unused = [one for one in contents.candidates if one.kind is BuildKind.DOCKERFILE and one.directory not in built]
    if not unused or not target.is_local:
        return []
    folder = str(unused[0].directory)
    missing = (image for image in contents.compose.pulled_images if image not in release.pulled_configs)
    commands = {
        image: to_type("image", "build", "--load", "-t", image, folder, layout=target.layout) for image in missing
    }
    return [
        f"the image {image} was not pulled, and no service builds the Dockerfile in {folder}. If that makes it, give "
        f"the service a 'build', or run: {command}"
        for image, command in commands.items()
    ]


def hidden_modules_hints(release: Release) -> Iterator[str]:
    """Name the bind mounts that put a package without ``node_modules`` over an image whose program then missed one."""
    for source in release.project.sources:
        for obj, container in users_of(source.name, release.project.objects):
            if not _MISSING_MODULE.search(release.failures.get(describe(obj), "")):
                continue
            mounted = {mount["mountPath"] for mount in container.get("volumeMounts") or ()}
            for folder, target in source.bind_mounts:
                modules = posixpath.join(target, "node_modules")
                is_bare = (folder / "package.json").is_file() and not any(folder.glob("node_modules/*"))
                if target and is_bare and modules not in mounted:
                    yield (
                        f"the bind mount of {folder} at {target} hides any node_modules that the image has there: "
                        f"add '{modules}' to the volumes of {obj['metadata']['name']} to keep them"
                    )


async def explain_failed_start(
    client: RestClient, release: Release, namespace: str, hints: Sequence[str] = ()
) -> FailedStartError:
    """Return the error that says what works and what ``why`` makes of the rest, and ends with the failures' causes."""
    workloads = {describe(change.obj): change.obj for change in release.applied if is_awaited(change.obj)}
    failed = [ObjectRef.of(obj) for name, obj in workloads.items() if name in release.failures]
    lines = [f"not working: {', '.join(release.failures)}"]
    if working := [name for name in workloads if name not in release.failures]:
        lines.append(f"{'working' if failed else 'running'}: {', '.join(working)}")
    lines += _next_steps(failed[0] if failed else None, namespace)
    # The diagnosis does not see a pod's sockets, so it would only guess at what is said already.
    unclear = [ref for ref in failed if release.causes.get(f"{ref.kind.lower()}/{ref.name}") is not Cause.PORT]
    if unclear or not failed:
        not_run = (name for name, cause in release.causes.items() if cause is Cause.NOT_RUN)
        held_back = [name.partition("/")[2] for name in not_run if name not in workloads]
        lines += await diagnosis_lines(client, unclear, namespace, held_back)
    folders = [source.directory for source in release.project.sources if release.has_failed(source.name)]
    folders += [file.parent] if (file := release.project.contents.compose_file) else []
    lines += filter(None, map(uncopied_sample, dict.fromkeys(folders)))
    is_own = {name: release.causes.get(name) not in (Cause.NOT_RUN, Cause.DEPENDENCY) for name in release.failures}
    lines += [*(release.failures[name] for name in sorted(is_own, key=is_own.__getitem__)), *hints]
    return FailedStartError("\n".join(lines), release)


async def diagnosis_lines(
    client: RestClient, failed: list[ObjectRef], namespace: str, held_back: Sequence[str] = ()
) -> list[str]:
    """Return what ``why`` finds about the ``failed`` workloads or, without any, about the namespace.

    The workloads named in ``held_back`` were never applied, so it is no fault that their Services select no pod.
    """
    try:
        snapshot = await collect(client, namespace, check_ports=True)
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
