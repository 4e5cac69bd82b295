"""What a user may not expect of a deployment that works."""

from collections.abc import Container, Iterable, Iterator
from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._tools.project.builds.release import Project, Release
from sextant._tools.project.copy_back.names import listed
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.python_project import PythonProject
from sextant._tools.project.sources.watching import CONFLICT_SUFFIX


def uncopied_sources(release: Release, *, is_salvaged: bool = False) -> Iterator[str]:
    """Name the sources that run in a copy of their folder, but lack the supervisor that copies files back."""
    fate = "after its pod's end" if is_salvaged else "only before dev replaces or deletes its pod"
    for name, artifact in release.artifacts.items():
        if artifact.sources_path and name not in release.sync_tokens:
            yield f"{name} runs without file sync, so what it writes into its sources is set aside {fate}"


def ignored_data(source: Source, unbuilt: Iterable[Path], mounted: Container[str]) -> Iterator[str]:
    """Name the files from a container that the next one lacks, as they are ``unbuilt`` and not ``mounted``."""
    own = (file for file in unbuilt if file.is_relative_to(source.directory) and file.exists())
    names = (str(file.relative_to(source.directory)) for file in own)
    if missing := [name for name in names if name not in mounted and not name.endswith(CONFLICT_SUFFIX)]:
        yield f"{source.name} starts without these files of the folder, which its build ignores: {listed(missing)}"


def migration_commands(project: Project, namespace: str) -> Iterator[str]:
    """Say how to migrate each Django project that has neither a Dockerfile nor a manifest."""
    for source in project.sources:
        if source.kind not in (BuildKind.PYTHON, BuildKind.GENERATED) or workloads.users_of(
            source.name, project.objects
        ):
            continue
        if PythonProject.is_at(source.directory) and (script := PythonProject(source.directory).django_script()):
            command = to_type("exec", "-n", namespace, f"deploy/{source.name}", "--", "python3", script, "migrate")
            yield f"to apply Django's migrations: {command}"
