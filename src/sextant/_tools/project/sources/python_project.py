"""A Python project without a Dockerfile: the command that starts it, and the packages that it needs."""

import contextlib
import os
import platform
import re
import shlex
import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from packaging.requirements import Requirement
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version

from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._shared.images.building.recipe import read_toml
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary
from sextant._tools.project.sources.python_metadata import lines_of, project_table, text_of, text_to_search

PORT = 8000
"""The value of ``$PORT``, and the port that Flask, Django and uvicorn are told to use."""
NO_COMMAND = (
    "cannot tell how to start this Python project: add an app.py or main.py, one entry in [project.scripts], "
    "or a Procfile with a line 'web: COMMAND'"
)
BUILD_FILES = (
    *(
        "pyproject.toml",
        "requirements.txt",
        "uv.lock",
        "poetry.lock",
        "Pipfile",
        "Pipfile.lock",
        "setup.cfg",
        "setup.py",
    ),
    *("Procfile", ".flaskenv", ".python-version", "runtime.txt", ".tool-versions", "mise.toml"),
)
"""The files that say how a Python project is built and started."""
_ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - inside the pod
_MAIN_FILES = ("app.py", "main.py", "server.py", "wsgi.py", "asgi.py", "__main__.py")
_MARKERS = ("pyproject.toml", "Pipfile", "setup.py")
_REQUIREMENTS = (
    "requirements.txt",
    *(f"requirements/{name}.txt" for name in ("production", "prod", "main", "base", "common", "requirements")),
)
_NOT_APPLICATIONS = re.compile(r"\..*|tests?|test_.*|.*_test|conftest|docs?|examples?|.*env|node_modules|build|dist")
_APPLICATION = re.compile(
    r"^(\w+)\s*(?::[^=\n]+)?=\s*(?:\w+\.)?(Flask|FastAPI|Starlette|Litestar|Quart)\(", re.MULTILINE
)
_FLASK_FACTORY = re.compile(r"^def (create_app|make_app)\(.*Flask\(", re.MULTILINE | re.DOTALL)
_FACTORY_CALL = re.compile(r"^(\w+)\s*=\s*(?:create_app|make_app)\(", re.MULTILINE)
_IMPORTED_APPLICATION = re.compile(r"^from \S+ import (?:.*, *)?(app|application)\b(?! as)", re.MULTILINE)
_RUN_AS_MAIN = (
    "import flask, os, runpy, sys; run = flask.Flask.run; file, host, port = sys.argv[1:]; del sys.argv[1:]; "
    "flask.Flask.run = lambda app, *_, **__: run(app, host, int(port), use_reloader=False); "
    "sys.path.insert(0, os.path.dirname(file)); runpy.run_path(os.path.abspath(file), run_name='__main__')"
)
"""Runs a file as ``python FILE`` does, but its Flask application listens at the given address."""
_OLD_FLASK = "import os, sys, flask.cli; os.environ['FLASK_APP'] = sys.argv.pop(1); flask.cli.main()"
_INCLUDE = re.compile(r"^\s*(?:-[rc]|--requirement|--constraint)[\s=]*(\S+)", re.MULTILINE)
_LOCAL_PATH = re.compile(r"^\s*(?:-e\s*|--editable[\s=]*|\S+\s*@\s*)?((?:\.|/|file:)[^\s\[;]*)", re.MULTILINE)
_QUOTED = re.compile(r""""[^"]*"|'[^']*'|\\.""")
_SHELL_SYNTAX = re.compile(r"[;&|<>`]|^\w+=")
_PYPI = "https://pypi.org/simple"


class NeedsDockerfileError(DevError):
    """The project cannot be built on Sextant's own Python. ``cause`` is the text without the remedy."""

    def __init__(self, cause: str, remedy: str = "add a Dockerfile") -> None:
        super().__init__(f"{cause}: {remedy}")
        self.cause = cause


class NeedsShellError(NeedsDockerfileError):
    """The command of a Procfile is a shell's ``line``."""

    def __init__(self, directory: Path, line: str) -> None:
        super().__init__(f"{directory}/Procfile needs a shell, and the image has none")
        self.line = line


class PythonProject:
    """A Python project with a ``pyproject.toml``, a requirements file, a ``Pipfile`` or a ``setup.py``.

    It is run from source, without building a wheel, by ``command`` if that is given. The files that it names
    must lie within ``boundary``.
    """

    def __init__(self, directory: Path, command: Sequence[str] = (), boundary: Boundary = UNBOUNDED) -> None:
        self.directory, self._command, self.boundary = directory, list(command), boundary
        self.python_version = platform.python_version()
        self._specifiers: dict[str, SpecifierSet] | None = None
        pyproject = read_toml(directory / "pyproject.toml", boundary.read)
        self._project: dict[str, Any] = pyproject.get("project", {})
        self._poetry: dict[str, Any] = pyproject.get("tool", {}).get("poetry", {})
        self._uv: dict[str, Any] = pyproject.get("tool", {}).get("uv", {})
        self._setuptools: dict[str, Any] = pyproject.get("tool", {}).get("setuptools", {})
        if not (self._project.get("dependencies") or self._poetry or self.requirements_file()):
            self._project = project_table(directory, boundary) | self._project

    @staticmethod
    def is_at(directory: Path) -> bool:
        return any((directory / name).is_file() for name in (*_MARKERS, *_REQUIREMENTS))

    @property
    def metadata(self) -> dict[str, Any]:
        """The table ``[project]``, or what the project's other files say in its place."""
        return self._project

    def requirements_file(self) -> str:
        """Return the name of the project's requirements file for production; "" if it has none."""
        return next((name for name in _REQUIREMENTS if (self.directory / name).is_file()), "")

    def django_script(self) -> str:
        """Return the path of Django's ``manage.py``, at the top or one level below; "" if there is none."""
        if (self.directory / "manage.py").is_file():
            return "" if re.search(r"import Manager|FlaskGroup", self._text("manage.py")) else "manage.py"
        below = (str(folder / "manage.py") for folder in self._folders(Path(), 1))
        return next((name for name in below if "django" in self._text(name)), "")

    def _folders(self, parent: Path, depth: int) -> Iterator[Path]:
        """Yield the folders that may hold the application: not those of tests, nor projects of their own."""
        for folder in sorted((self.directory / parent).iterdir()):
            is_readable = folder.is_dir() and os.access(folder, os.R_OK | os.X_OK)
            if is_readable and not (
                _NOT_APPLICATIONS.fullmatch(folder.name) or self.is_at(folder) or find_dockerfile(folder)
            ):
                yield parent / folder.name
                yield from self._folders(parent / folder.name, depth - 1) if depth > 1 else ()

    @property
    def name(self) -> str:
        return str(self._project.get("name") or self._poetry.get("name") or "")

    @property
    def version(self) -> str:
        return str(self._project.get("version") or self._poetry.get("version") or "0")

    def require_python(self) -> None:
        """Raise if the project's ``requires-python`` excludes the running interpreter, which its image will use."""
        wanted = str(self._project.get("requires-python", ""))
        own = platform.python_version()
        try:
            is_allowed = SpecifierSet(wanted).contains(own, prereleases=True)
        except InvalidSpecifier as error:
            raise DevError(f"{self.directory}/pyproject.toml: requires-python: {error}") from error
        if not is_allowed:
            raise NeedsDockerfileError(
                f"{self.directory} requires Python {wanted}, and without a Dockerfile it gets Sextant's own {own}",
                "add a Dockerfile, or install Sextant with a newer Python",
            )

    def command(self) -> list[str]:
        """Detect the command that starts the project; empty if there is none.

        It is the Procfile's ``web`` process, else the project's only script, else a command that runs its main file,
        else one that serves the application of any other module.
        """
        if self._command:
            return self._command
        if web := re.search(r"^web:\s*(\S.*)", self._settings("Procfile"), re.MULTILINE):
            return self._procfile_command(web[1].strip())
        scripts = list((self._project.get("scripts") or self._poetry.get("scripts") or {}).values())
        if len(scripts) == 1 and isinstance(scripts[0], str):
            module, _, function = scripts[0].partition("[")[0].replace(" ", "").partition(":")
            return ["python3", "-c", f"import sys, {module}; sys.exit(sys.modules[{module!r}].{function}())"]
        if (manage := self.django_script()) == "manage.py":
            return ["python3", manage, "runserver", "--noreload", f"{_ALL_ADDRESSES}:{PORT}"]
        package = self.name.replace("-", "_").lower()
        folders = dict.fromkeys(["", "app", "src", package, f"src/{package}"])
        names = [Path(folder, name) for folder in folders for name in _MAIN_FILES]
        if main := next((name for name in names if (self.directory / name).is_file()), None):
            return self._file_command(main)
        if manage:
            return ["python3", manage, "runserver", "--noreload", f"{_ALL_ADDRESSES}:{PORT}"]
        if app := re.search(r"""^(?:export )?FLASK_APP=["']?([^\s"']+)""", self._settings(".flaskenv"), re.MULTILINE):
            return self._flask_command(app[1])
        return next(filter(None, map(self._server_command, self._modules())), []) or self._documented_command()

    def _documented_command(self) -> list[str]:
        """Return the command that serves the application which the Makefile or the README starts; empty if none."""
        text = "\n".join(map(self._text, ("Makefile", "justfile", "README.md")))
        address = ["--host", _ALL_ADDRESSES, "--port", str(PORT)]
        if app := re.search(r"(?:flask --app[ =]|FLASK_APP=)(\w[\w./:]*)", text):
            return self._flask_command(app[1])
        if app := re.search(r"uvicorn (\w[\w.]*:\w+)(.*--factory)?", text):
            return ["python3", "-m", "uvicorn", app[1], *(["--factory"] if app[2] else []), *address]
        return []

    def _modules(self) -> Iterator[Path]:
        for folder in sorted([Path(), *self._folders(Path(), 2)], key=lambda folder: len(folder.parts)):
            files = sorted((self.directory / folder).glob("*.py"))
            yield from (folder / file.name for file in files if not _NOT_APPLICATIONS.fullmatch(file.stem))

    def _procfile_command(self, line: str) -> list[str]:
        text = re.sub(r"\$PORT\b|\$\{PORT(?::-\d+)?\}", str(PORT), line)
        try:
            words = shlex.split(text)
        except ValueError as error:
            raise DevError(f"{self.directory}/Procfile: {error}") from error
        if "$" in text or _SHELL_SYNTAX.search(_QUOTED.sub("", text)):
            raise NeedsShellError(self.directory, line)
        return words

    def _file_command(self, file: Path) -> list[str]:
        module = _module_name(file)
        return self._server_command(file) or (["python3", "-m", module] if "." in module else ["python3", str(file)])

    def _server_command(self, file: Path) -> list[str]:
        """Return the command that serves the web application in a file; empty if it has none."""
        text = self._text(str(file))
        module = _module_name(file)
        address = ["--host", _ALL_ADDRESSES, "--port", str(PORT)]
        if re.search(r"^(import|from) streamlit\b", text, re.MULTILINE):
            return ["python3", "-m", "streamlit", "run", str(file), "--server.headless=true", f"--server.port={PORT}"]
        imported = set(re.findall(r"^(?:from|import) (\.|\w+)", text, re.MULTILINE))
        if file.parts[0] == "src" and (imported & {".", "src"} or module in sys.stdlib_module_names):
            module = f"src.{module}"
        beside = (self.directory / file.with_name(name) for name in imported - {".", file.parent.name, file.stem})
        is_script = "." in module and any(path.is_dir() or path.with_suffix(".py").is_file() for path in beside)
        application = _APPLICATION.search(text)
        if application and application[2] != "Flask":
            folder, module = (["--app-dir", str(file.parent)], file.stem) if is_script else ([], module)
            return ["python3", "-m", "uvicorn", f"{module}:{application[1]}", *folder, *address]
        if not (application := application or _FLASK_FACTORY.search(text) or self._flask_instance(text)):
            return []
        if "." not in imported and (is_script or "." not in module) and _prepares_and_runs(text):
            return ["python3", "-c", _RUN_AS_MAIN, str(file), _ALL_ADDRESSES, str(PORT)]
        return self._flask_command(f"{file if is_script else module}:{application[1]}")

    def _flask_command(self, application: str) -> list[str]:
        program = ["-c", _OLD_FLASK] if self.is_held_below("flask", "2.2") else ["-m", "flask", "--app"]
        return ["python3", *program, application, "run", "--host", _ALL_ADDRESSES, "--port", str(PORT)]

    def _flask_instance(self, text: str) -> re.Match[str] | None:
        """Find the application that a Flask project's file imports or has made, unless another server runs it."""
        uses_flask = re.search(r"\bflask\b", "\n".join(map(self._text, (*_MARKERS, *_REQUIREMENTS))), re.IGNORECASE)
        application = (_FACTORY_CALL.search(text) or _IMPORTED_APPLICATION.search(text)) if uses_flask else None
        return application if application and ("__main__" not in text or f"{application[1]}.run(" in text) else None

    def specifiers(self) -> dict[str, SpecifierSet]:
        """Return the versions that the requirements and the lock file allow of each package, by its canonical name."""
        if self._specifiers is None:
            self._specifiers = {}
            try:
                texts = self.requirement_files()
            except DevError:  # a build reports that; a folder that is not built must not fail for it
                texts = {}
            for line in lines_of("\n".join(texts.values())):
                with contextlib.suppress(ValueError):  # an option of pip, or a path
                    requirement = Requirement(line.partition(" --")[0].rstrip("\\ "))
                    if not requirement.marker or requirement.marker.evaluate():
                        name = canonicalize_name(requirement.name)
                        self._specifiers[name] = requirement.specifier & self._specifiers.get(name, "")
        return self._specifiers

    def is_held_below(self, package: str, version: str) -> bool:
        """Whether the project allows only releases of ``package`` before ``version``."""
        return any(
            one.operator in ("==", "~=", "<", "<=")
            and Version(one.version.removesuffix(".*")) <= Version(version)
            and not one.contains(version)
            for one in self.specifiers().get(package, ())
        )

    def requirement_files(self) -> dict[str, str]:
        """Return the contents of the files that determine the installed dependencies, by file name.

        The entries ``requirements`` and ``constraints`` are pip inputs generated from ``pyproject.toml`` and its lock
        file. Without them, the project's own requirements file is installed.
        """
        of_poetry = {} if "dependencies" in self._project else self._poetry.get("dependencies", {})
        requirements = [*self._project.get("dependencies", ()), *self._poetry_requirements(of_poetry)]
        has_lock = any((self.directory / name).exists() for name in ("uv.lock", "poetry.lock"))
        file = self.requirements_file()
        if file and not (requirements and (has_lock or file != "requirements.txt")):
            return self.with_includes(file)
        if not requirements and "dependencies" in self._project.get("dynamic", ()) and not self._poetry:
            if not (files := lines_of(self._setuptools.get("dynamic", {}).get("dependencies", {}).get("file"))):
                cause = "has dynamic dependencies, or a Pipfile with several indexes"
                raise NeedsDockerfileError(f"{self.directory} {cause}", "add a Dockerfile or a requirements.txt")
            requirements = [line for name in files for line in lines_of(self._settings(name))]
        if self._uv.get("sources") and not (self.directory / "uv.lock").exists():
            raise self._unsupported("pyproject.toml has [tool.uv.sources] but there is no uv.lock")
        return {"requirements": "\n".join(requirements), "constraints": "\n".join(self._pins())} if requirements else {}

    def with_includes(self, name: str) -> dict[str, str]:
        """Return the contents of a requirements file and of those that it includes, by file name."""
        return self._with_includes(name, {})

    def _with_includes(self, name: str, found: dict[str, str]) -> dict[str, str]:
        found[name] = text = self._settings(name)
        for included in _INCLUDE.findall(text):
            if (path := os.path.normpath(Path(name).parent / included)) not in found and "://" not in included:
                self._with_includes(path, found)
        return found

    def local_requirements(self) -> list[str]:
        """Return the paths of local (path) dependencies, whose content can change while the requirements do not."""
        paths = (path for text in self.requirement_files().values() for path in _LOCAL_PATH.findall(text))
        return [os.path.normpath(path.removeprefix("file:")) for path in paths]

    def poetry_group(self, name: str) -> list[str]:
        """Return the requirements of one of Poetry's dependency groups."""
        table = self._poetry.get("group", {}).get(name, {}).get("dependencies")
        return self._poetry_requirements(table or self._poetry.get(f"{name}-dependencies", {}))

    def _poetry_requirements(self, dependencies: dict[str, Any]) -> list[str]:
        """Translate a table of Poetry's dependencies. Versions come from the lock where there is one."""
        requirements = []
        is_locked = (self.directory / "poetry.lock").exists()
        for name, entries in dependencies.items():
            for entry in entries if isinstance(entries, list) else [entries]:
                table = entry if isinstance(entry, dict) else {"version": entry}
                if name == "python" or table.get("optional"):
                    continue
                if not is_locked and (unknown := set(table) - {"version", "extras", "markers"}):
                    raise self._unsupported(f"the dependency {name} has {min(unknown)!r} but there is no poetry.lock")
                extras = f"[{','.join(table['extras'])}]" if table.get("extras") else ""
                markers = [f"({table['markers']})"] if "markers" in table else []
                markers += [f"sys_platform == {table['platform']!r}"] if "platform" in table else []
                version = "" if is_locked else poetry_specifier(table.get("version", "*"))
                if SpecifierSet(poetry_specifier(table.get("python", "*"))).contains(self.python_version):
                    requirements.append(f"{name}{extras}{version}{'; ' if markers else ''}{' and '.join(markers)}")
        return requirements

    def _pins(self) -> list[str]:
        """Return the packages of ``uv.lock`` or ``poetry.lock`` as pip's constraints."""
        read = self.boundary.read
        lock = read_toml(self.directory / "uv.lock", read) or read_toml(self.directory / "poetry.lock", read)
        packages = defaultdict(list)
        indexes = set()
        for package in lock.get("package", ()):
            packages[canonicalize_name(package["name"])].append(package)
        packages.pop(canonicalize_name(self.name), None)
        pins = []
        for name, versions in packages.items():
            for package in versions:
                source = package.get("source", {})
                if repository := _git_url(source):
                    pin = f"{name} @ {repository}"
                elif not source or "registry" in source or source.get("type") == "legacy":
                    pin = f"{name}=={package['version']}"
                    indexes.add((source.get("registry") or source.get("url") or _PYPI).rstrip("/"))
                else:
                    raise self._unsupported(f"the lock file takes {name} from a path or a URL")
                pins.append(pin if len(versions) == 1 else f"{pin} ; {self._fork_marker(package)}")
        if len(indexes) > 1:  # pip would take any package from any of them
            raise self._unsupported("the lock file uses several package indexes")
        return [*(f"--index-url {index}" for index in indexes - {_PYPI}), *pins]

    def _fork_marker(self, package: dict[str, Any]) -> str:
        """Return the environment marker for one version of a package that is locked at several versions."""
        markers = package.get("resolution-markers") or package.get("markers") or []
        markers = list(markers.values()) if isinstance(markers, dict) else markers
        if not markers:
            raise self._unsupported(f"the lock file has several versions of {package['name']} without markers")
        return markers if isinstance(markers, str) else " or ".join(f"({marker})" for marker in markers)

    def _unsupported(self, what: str) -> DevError:
        return NeedsDockerfileError(f"{self.directory}: {what}, which pip cannot follow")

    def _text(self, name: str) -> str:
        """Return the text of a file that is only searched for hints."""
        return text_to_search(self.boundary.check(self.directory / name, "the file"), self.boundary)

    def _settings(self, name: str) -> str:
        """Return the text of a file whose content goes into the image or its command."""
        return text_of(self.boundary.check(self.directory / name, "the file"), self.boundary)


def _prepares_and_runs(text: str) -> bool:
    """Whether a Flask program's ``_main__`` block does more than run it, such as creating its tables."""
    block = re.split(r"""^if __name__ ?== ?["']__main__["'] ?:""", text, flags=re.MULTILINE)[1:]
    return bool(block) and len(lines_of(block[0])) > 1 and bool(re.search(r"\bapp\w*(\(\))?\.run\(", block[0]))


def _module_name(file: Path) -> str:
    return ".".join(file.with_suffix("").parts).removeprefix("src.").removesuffix(".__init__")


def _git_url(source: dict[str, str]) -> str:
    """Return pip's URL for the locked commit of a source that is a Git repository."""
    if source.get("type") == "git":
        url = source["url"]
        commit = source["resolved_reference"]
        folder = source.get("subdirectory", "")
    elif "git" in source:
        parts = urlsplit(source["git"])
        url = parts._replace(query="", fragment="").geturl()
        commit = parts.fragment
        folder = parse_qs(parts.query).get("subdirectory", [""])[0]
    else:
        return ""
    return f"git+{url}@{commit}" + (f"#subdirectory={folder}" if folder else "")


def poetry_specifier(constraint: str) -> str:
    """Translate one of Poetry's version constraints, such as ``^1.2``, ``~1.2`` or ``1.2.*``, to PEP 440."""
    if "|" in constraint:
        raise DevError(f"the version constraint {constraint!r} has alternatives, which pip cannot follow: lock it")
    specifiers = []
    for operator, version in re.findall(r"([~^<>=!]*)\s*(\d[\w.*+!-]*)", constraint):
        if operator in ("^", "~"):
            numbers = [int(number) for number in re.split(r"[^\d.]", version)[0].strip(".").split(".")]
            first_nonzero = next((index for index, number in enumerate(numbers) if number), len(numbers) - 1)
            raised = first_nonzero if operator == "^" else min(1, len(numbers) - 1)
            specifiers += [f">={version}", "<" + ".".join(map(str, [*numbers[:raised], numbers[raised] + 1]))]
        else:
            specifiers.append(("==" if operator in ("", "=") else operator) + version)
    return ",".join(specifiers)
