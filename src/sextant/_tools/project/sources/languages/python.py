"""The Dockerfile of a Python project that Sextant's own Python, without a shell or system libraries, cannot run."""

import re
import shlex
import sys

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.languages.folder import Folder, first_group
from sextant._tools.project.sources.languages.template import (
    APP,
    NOBODY,
    GeneratedDockerfile,
    cache_mounts,
    exec_form,
    lines,
    make_folders,
    plain,
)
from sextant._tools.project.sources.python_project import BUILD_FILES, PORT, NeedsShellError, PythonProject

_OLDEST_MINOR, _NEWEST_MINOR = 7, 15
_FIRST_RELEASES = {
    # A package's first release for each of Python 3.8, 3.9 and so on: the first with wheels, or that can be imported.
    "cffi": "1.13.0 1.14.3 1.15.0 1.15.1 1.16.0 1.17.0 2.0.0 2.1.0",
    "django": "2.0 2.0 2.1 2.1 3.2 4.1 4.1 4.1",
    "greenlet": "0.4.15 0.4.17 1.1.0 1.1.3 3.0.0 3.1.0 3.2.3 3.5.1",
    "lxml": "4.4.1 4.5.2 4.6.3 4.9.1 4.9.3 5.3.0 6.0.1 6.1.2",
    "numpy": "1.17.3 1.19.3 1.21.2 1.23.2 1.26.0 2.1.0 2.3.2 2.5.2",
    "pandas": "0.25.2 1.1.3 1.3.3 1.5.0 2.1.1 2.2.3 2.3.3 3.0.6",
    "pillow": "6.2.1 8.0.0 8.3.2 9.2.0 10.0.0 10.4.0 11.3.0 12.3.0",
    "psycopg2-binary": "2.8.4 2.8.6 2.9.1 2.9.5 2.9.9 2.9.10 2.9.11 2.9.13",
    "pydantic-core": "0.1.0 0.1.0 0.1.0 0.7.0 2.1.2 2.20.0 2.35.0 2.48.0",
    "scikit-learn": "0.22 0.24.0 1.0.2 1.1.3 1.3.1 1.5.2 1.7.2 1.9.1",
    "uvloop": "0.14.0 0.15.0 0.16.0 0.17.0 0.18.0 0.21.0 0.22.1 0.23.0",
}
_WITHOUT_WHEELS = ("mysqlclient", "psycopg2")
_OWN = f"{sys.version_info.major}.{sys.version_info.minor}"


def needs_dockerfile(folder: Folder) -> bool:
    """Whether a folder is a Python project that can be started, but not with Sextant's own Python.

    One whose requirements lie outside the folder stays with that Python, as a Dockerfile could not copy them.
    """
    if not PythonProject.is_at(folder.path):
        return False
    try:
        project = _project(folder)
        if not (_command(project) and _image_version(folder, project)[1]):
            return False
        return all(project.boundary.contains(folder.path / path) for path in project.local_requirements())
    except DevError:  # the build with Sextant's own Python reports it
        return False


def may_run_on_own(folder: Folder) -> bool:
    """Whether a project that ``needs_dockerfile`` can still be tried on Sextant's own Python.

    It cannot if ``requires-python`` excludes that, or it names Python 2, or its command needs a shell.
    """
    if not needs_dockerfile(folder) or _named_version(folder)[1].startswith("2."):
        return False
    project = _project(folder)
    try:
        project.require_python()
        return bool(project.command())
    except DevError:
        return False


def generate(folder: Folder, _target: str) -> GeneratedDockerfile:
    project = _project(folder)
    version, reason = _image_version(folder, project)
    project.python_version = version
    command = _command(project)
    texts = project.requirement_files()
    search_path = APP + f":{APP}/src" * (folder.path / "src").is_dir()
    needs_all = bool(project.local_requirements())
    text = lines(
        f"FROM python:{version}",
        make_folders(NOBODY),
        f"WORKDIR {APP}",
        f"COPY --chown={NOBODY} . ." * needs_all,
        *_installation(project, texts, has_sources=needs_all),
        f"USER {NOBODY}",
        f"ENV PORT={PORT} HOME=/tmp PYTHONUNBUFFERED=1 PYTHONPATH={search_path}",
        f"EXPOSE {PORT}" * any(word.endswith(str(PORT)) for word in command),
        f"CMD {exec_form(*command)}",
        f"COPY --chown={NOBODY} . ." * (not needs_all),
    )
    inputs = "|".join(map(re.escape, (*BUILD_FILES, *texts)))
    note = f"it runs on the image python:{version}, as {reason}"
    return GeneratedDockerfile("Python", text, (note,), rebuilt_for=re.compile(".*" if needs_all else inputs))


def _project(folder: Folder) -> PythonProject:
    return PythonProject(folder.path, boundary=Boundary.of(folder.path, ()))


def _command(project: PythonProject) -> list[str]:
    try:
        command = project.command()
    except NeedsShellError as error:
        return ["sh", "-c", error.line]
    return ["python", *command[1:]] if command[:1] == ["python3"] and project.python_version < "3" else command


def _installation(project: PythonProject, texts: dict[str, str], *, has_sources: bool) -> list[str]:
    install = f"RUN {cache_mounts('/root/.cache/pip')} \\\n    "
    if texts.keys() != {"requirements", "constraints"}:  # the project's own files, under any names
        copies = [f"COPY {plain(name)} {name}" for name in texts if not has_sources]
        return [*copies, f"{install}pip install --requirement {project.requirements_file()}"] if texts else []
    for name, text in texts.items():
        words = " \\\n      ".join(map(shlex.quote, text.splitlines() or [""]))
        install += f"printf '%s\\n' {words} > /tmp/{name} \\\n    && "
    return [f"{install}pip install --requirement /tmp/requirements --constraint /tmp/constraints"]


def _image_version(folder: Folder, project: PythonProject) -> tuple[str, str]:
    """Return the version of Python for a project, and why it needs that version's image; no reason if it does not."""
    file, version = _named_version(folder)
    reason = f"{file} names that version"
    if not version:
        version, reason = _fitting_version(project, sys.version_info.minor)
    if version != _OWN:
        return version, reason
    if not file:
        version = _fitting_version(project, _NEWEST_MINOR)[0]
    if name := next((name for name in _WITHOUT_WHEELS if name in project.specifiers()), ""):
        return version, f"{name} is compiled against system libraries"
    return version, "its Procfile needs a shell" * (_command(project)[:2] == ["sh", "-c"])


def _named_version(folder: Folder) -> tuple[str, str]:
    pipfile = "" if folder.has("requirements.txt") else folder.text("Pipfile")  # it is then often out of date
    texts = {
        ".python-version": folder.text(".python-version"),
        "runtime.txt": folder.text("runtime.txt"),
        ".tool-versions or mise.toml": folder.tool_version("python"),
        "Pipfile": first_group(r"""^python_(?:full_)?version\s*=\s*["'](\S+)""", pipfile),
    }
    named = ((file, first_group(r"^(?:python-)?(2\.7|3\.[0-9]{1,2})\b", text)) for file, text in texts.items())
    return next((pair for pair in named if pair[1]), ("", ""))


def _fitting_version(project: PythonProject, preferred: int) -> tuple[str, str]:
    """Return the version nearest to 3.``preferred`` that the project and its pinned packages allow."""
    newest = _NEWEST_MINOR
    reason = ""
    for name, releases in _FIRST_RELEASES.items():
        lacking = (minor for minor, first in enumerate(releases.split(), 8) if project.is_held_below(name, first))
        if (minor := next(lacking, _NEWEST_MINOR + 1) - 1) < newest:
            newest = minor
            reason = f"{name}{project.specifiers()[name]} is not made for a newer one"
    if project.is_held_below("django", "1.11.17"):
        newest = 6
    wanted = str(project.metadata.get("requires-python", ""))
    if not wanted and re.search(r"[=>]=6\.", str(project.specifiers().get("django"))):
        wanted = ">=3.12"
    try:
        allowed = SpecifierSet(wanted)
    except InvalidSpecifier as error:
        raise DevError(f"requires-python: {error}") from error
    nearest = min(newest, preferred)
    if nearest == sys.version_info.minor and allowed.contains(project.python_version, prereleases=True):
        return _OWN, ""
    for minor in sorted({nearest, *range(_OLDEST_MINOR, _NEWEST_MINOR + 1)}, key=lambda minor: abs(minor - nearest)):
        if allowed.contains(f"3.{minor}.0") or allowed.contains(f"3.{minor}.99"):
            return f"3.{minor}", reason if minor == newest else f"it requires Python {wanted}"
    return _OWN, ""
