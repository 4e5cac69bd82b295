"""A Node.js package: its workspaces, the versions of its tools, and the command that starts it."""

import fnmatch
import json
import posixpath
import re
import shlex
from dataclasses import dataclass

import yaml

from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.languages.folder import Folder, first_group
from sextant._tools.project.sources.languages.ports import LISTENS

SOURCE_SUFFIXES = (".js", ".mjs", ".cjs", ".ts", ".mts")
_ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - inside the pod
_DEV_SERVERS = (
    # The command; its usual port; its flag for the address, or "" if it reads HOST and PORT.
    (r"vite(?: dev| serve)?|(?:svelte-kit|react-router) dev|remix vite:dev|vitepress dev(?: \w+)?", 5173, "--host"),
    (r"next(?: dev)?", 3000, "--hostname"),
    (r"nux[ti](?: dev)?|docusaurus start|rsbuild(?: dev)?", 3000, "--host"),
    (r"astro dev", 4321, "--host"),
    (r"ng serve", 4200, "--host"),
    (r"vue-cli-service serve|webpack serve|webpack-dev-server", 8080, "--host"),
    (r"gatsby develop", 8000, "--host"),
    (r"parcel(?: serve)?(?: \S+\.html)?", 1234, "--host"),
    (r"(?:react-scripts|craco|react-app-rewired) start", 3000, ""),
)
_DEV_SCRIPTS = ("dev", "start:dev", "develop", "serve", "start", "server")
_MAIN_FILES = tuple(
    f"{folder}{name}{suffix}"
    for folder in ("", "src/")
    for name in ("server", "app", "index", "main")
    for suffix in SOURCE_SUFFIXES
)
_RUNS_SOURCES = re.compile(r"\b(nodemon|tsx|ts-node(-dev)?|tsnd|babel-node|nest start|node)\b(?!_)")
_OUTPUT = re.compile(r"(?<![\w-])(dist|build|out|lib|\.output|\.next)(/|\s*$)")
_DELEGATES = re.compile(
    r"\b(cd|turbo|lerna|nx|docker|docker-compose)\s|--(prefix|filter|workspaces?|cwd)\b|pnpm -r|yarn workspace"
)
_NO_SERVER = re.compile(r"\b(electron|expo|react-native|vscode)\b")
_PREFERRED_MAJORS = (26, 24, 22, 20, 18, 16, 14, 12, 10)
_CODE_NAMES = {
    "erbium": 12,
    "fermium": 14,
    "gallium": 16,
    "hydrogen": 18,
    "iron": 20,
    "jod": 22,
    "krypton": 24,
    "lithium": 26,
}


@dataclass(frozen=True, slots=True)
class Start:
    """How a package is started: by a ``script`` with further ``arguments``, or else by ``command``.

    ``port`` is set for a framework's development server, which is told to listen there.
    """

    script: str = ""
    arguments: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    port: int = 0
    needs_build: bool = False


class Package:
    """The ``package.json`` in ``place``, a folder below the ``root`` of its workspace or "." for the root itself."""

    def __init__(self, root: Folder, place: str = ".") -> None:
        self.root, self.place, self.folder = root, place, Folder(root.path / place)
        try:
            document = json.loads(root.text(f"{place}/package.json") or "{}")
        except (ValueError, RecursionError) as error:
            raise DevError(f"{self.folder.path}/package.json: {error}") from error
        self._document = document if isinstance(document, dict) else {}
        self.scripts = self.table("scripts")
        self.dependencies = self.table("devDependencies") | self.table("dependencies")

    def table(self, key: str) -> dict[str, str]:
        table = self._document.get(key)
        return {name: one for name, one in table.items() if isinstance(one, str)} if isinstance(table, dict) else {}

    def field(self, key: str) -> str:
        return value if isinstance(value := self._document.get(key), str) else ""

    def members(self) -> list[Package]:
        """Return the packages of the workspace whose root this is."""
        try:
            declared = yaml.safe_load(self.root.text("pnpm-workspace.yaml")) or self._document.get("workspaces")
        except yaml.YAMLError as error:
            raise DevError(f"{self.root.path}/pnpm-workspace.yaml: {error}") from error
        declared = declared.get("packages") if isinstance(declared, dict) else declared
        if not isinstance(declared, list):
            return []
        patterns = [posixpath.normpath(str(pattern)) for pattern in declared]
        places = (posixpath.dirname(name) for name in self.root.files("package.json"))
        return [
            Package(self.root, place)
            for place in filter(None, places)
            if any(fnmatch.fnmatchcase(place, pattern) for pattern in patterns)
            and not any(fnmatch.fnmatchcase(f"!{place}", pattern) for pattern in patterns if pattern[0] == "!")
        ]

    def expanded(self, script: str) -> str:
        """Return a script's command with those of the scripts that it runs in place of the calls."""
        text = self.scripts.get(script, "")
        for _ in range(2):
            text = re.sub(
                r"\b(?:npm run |npm:|(?:yarn|pnpm) (?:run )?)([\w:-]+)",
                lambda call: self.scripts.get(call[1], call[0]),
                text,
            )
        return text

    def delegates(self) -> bool:
        """Whether the scripts that would start this package only start those of other folders."""
        scripts = [self.expanded(name) for name in ("start", "dev") if name in self.scripts]
        return bool(scripts) and all(map(_DELEGATES.search, scripts))

    def start(self) -> Start | None:
        """Choose how to start the package, preferring what runs its sources, since edits then need no build."""
        start = self.expanded("start")
        has_build = "build" in self.scripts
        if _NO_SERVER.search(start or self.expanded("dev")):
            return None
        is_own_server = bool(_RUNS_SOURCES.search(start)) and not _OUTPUT.search(start) and bool(self.named_file(start))
        dev_server = next(filter(None, map(self._dev_server, _DEV_SCRIPTS)), None)
        if dev_server and (dev_server.script == "start" or not (is_own_server and self._listens(start))):
            return dev_server
        if is_own_server:
            builds_assets = has_build and not re.match(r"(tsc|echo|docker)\b|(rimraf|rm) .*tsc", self.expanded("build"))
            return self._by_script("start", needs_build=builds_assets and not self.delegates())
        for name in _DEV_SCRIPTS:
            text = self.expanded(name)
            is_direct = _RUNS_SOURCES.search(text) and not _OUTPUT.search(text) and not _DELEGATES.search(text)
            if is_direct and not self._lacks_env_file(text):
                return self._by_script(name, needs_build=False)
        if start:
            return self._by_script("start", needs_build=has_build and "build" not in self.scripts.get("prestart", ""))
        if web := first_group(r"^web:\s*(\S.*)", self.folder.text("Procfile")):
            return Start(command=("sh", "-c", web), needs_build=has_build)
        mains = (name for name in (self.field("main"), *_MAIN_FILES) if LISTENS.search(self.folder.text(name)))
        if main := next(mains, ""):
            return Start(command=("tsx" if main.endswith("ts") else "node", posixpath.join(".", main)))
        return None

    def named_file(self, command: str) -> str:
        """Return the source file that a command runs, or ""."""
        words = [word.strip("\"'") for word in command.split()]
        words = [(self.field("main") or "index") if word == "." else word for word in words]
        names = (word + suffix for word in reversed(words) for suffix in ("", ".js", "/index.js"))
        return next(
            (name for name in names if not name.endswith(".json") and ".env" not in name and self.folder.has(name)), ""
        )

    def _listens(self, command: str) -> bool:
        return bool(LISTENS.search(self.folder.text(self.named_file(command))) or "express" in self.dependencies)

    def _lacks_env_file(self, command: str) -> bool:
        return any(not self.folder.has(name) for name in re.findall(r"--env-file[= ](\S+)", command))

    def _by_script(self, name: str, *, needs_build: bool) -> Start:
        """Return how to start a script.

        A plain ``node FILE`` runs directly, which saves the package manager's start.
        """
        if re.fullmatch(r"node( [\w./=-]+)+", self.scripts[name]) and f"pre{name}" not in self.scripts:
            return Start(command=tuple(shlex.split(self.scripts[name])), needs_build=needs_build)
        return Start(name, needs_build=needs_build)

    def _dev_server(self, name: str) -> Start | None:
        """Return the start of a script that ends in a development server, with the flags that make it reachable."""
        last = re.split(r"&&?|;", self.scripts.get(name, ""))[-1].strip()
        command = re.sub(r"^(?:(?:cross-env|npx|\w+=\S*)\s+)*", "", last)
        for pattern, usual, flag in _DEV_SERVERS:
            if re.fullmatch(rf"(?:{pattern})(?:\s+-.*)?", command):
                given = first_group(r"(?:--port[= ]|-p |\bPORT=)([0-9]{2,5})\b", last)
                config = self.folder.text(self.folder.first(*(f"vite.config{suffix}" for suffix in SOURCE_SUFFIXES)))
                port = int(given or first_group(r"\bport:\s*([0-9]{2,5})\b", config) or usual)
                has_address = re.search(r"--host(?:name)?(?:[= ]0\.0\.0\.0|$| -)", command)
                arguments = [*[flag, _ALL_ADDRESSES] * (not has_address), *["--port", str(port)] * (not given)]
                return Start(name, tuple(arguments) if flag else (), port=port)
        return None

    def node_major(self) -> int:
        """Return the major version of Node.js that the package pins, else the usual one that its range allows."""
        root = self.root
        pins = (root.text(".nvmrc"), root.text(".node-version"), root.tool_version("nodejs", "node"))
        for pin in (*pins, self.table("volta").get("node", "")):
            named = _CODE_NAMES.get(pin.strip().lower().removeprefix("lts/"), 0)
            if major := named or int(first_group(r"^\s*v?([0-9]{1,2})\b", pin) or 0):
                return major
        wanted = self.table("engines").get("node", "")
        if not wanted and (sass := first_group(r"^[\^~]?([0-9])\.", self.dependencies.get("node-sass", ""))):
            return 14 if sass <= "5" else 16  # it compiles only for the releases of its time
        allowed = (major for major in (*_PREFERRED_MAJORS, *range(4, 100)) if _allows(wanted, major))
        return next(allowed, _PREFERRED_MAJORS[0])


def _allows(version_range: str, major: int) -> bool:
    """Whether one of npm's version ranges includes the newest release of a major version."""

    def satisfies(operator: str, number: str, rest: str) -> bool:
        bound = int(number)
        is_whole = not rest.strip(".0x*")
        below = major < bound or (major == bound and (operator == "<=" or not is_whole))
        return major >= bound if operator.startswith(">") else below if operator.startswith("<") else major == bound

    alternatives = re.sub(r"(\S+)\s+-\s+(\S+)", r">=\1 <=\2", version_range[:200]).split("||")
    comparators = (re.findall(r"([<>=^~]*)\s*v?([0-9]+)([\w.*-]*)", one) for one in alternatives)
    return any(all(satisfies(*comparator) for comparator in one) for one in comparators)
