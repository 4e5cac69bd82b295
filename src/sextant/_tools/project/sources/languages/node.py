"""The Dockerfile of a Node.js package or workspace."""

import re
from dataclasses import dataclass

from sextant._shared.images.building.run_inputs import INSTALL_HOOKS, compiles_on_install
from sextant._tools.project.sources.languages.folder import Folder, first_group
from sextant._tools.project.sources.languages.node_package import SOURCE_SUFFIXES, Package, Start
from sextant._tools.project.sources.languages.ports import port_instructions
from sextant._tools.project.sources.languages.template import (
    APP,
    GeneratedDockerfile,
    NotRunnableError,
    cache_mounts,
    choose_program,
    exec_form,
    lines,
    make_folders,
    plain,
)

_USER = "1000:1000"  # the images' user "node"
_LOCK_FILES = {"pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn", "package-lock.json": "npm", "npm-shrinkwrap.json": "npm"}
_INSTALL_INPUTS = ("package.json", *_LOCK_FILES, "pnpm-workspace.yaml", ".npmrc", ".yarnrc", ".yarnrc.yml")
_VERSION_FILES = (".nvmrc", ".node-version", ".tool-versions", "mise.toml", "Procfile")
_REBUILT_FOR = "|".join([*map(re.escape, (*_INSTALL_INPUTS, *_VERSION_FILES)), r".*\.prisma", r".*\.patch"])
_GLOBAL_TOOLS = ("nodemon", "tsx", "ts-node", "pm2", "serve", "http-server", "cross-env", "concurrently", "bun")
_NEED_PS = ("@nestjs/cli", "concurrently", "ts-node-dev", "tsc-watch")
"""Tools that find the processes to stop with ``ps``, which the slim image lacks."""
_PNPM_BY_LOCK_VERSION = {"5": "7", "6": "8"}
NPM_LOGIN = re.compile(r"(_auth|_authToken|_password|npmAuthToken|npmAuthIdent)\s*[=:]\s*[\"']?[^\s$\"']")


@dataclass(frozen=True, slots=True)
class _Manager:
    """A package manager: the npm ``package`` that provides it, its ``cache`` folder and its ``install`` command."""

    name: str
    package: str
    cache: str
    install: str
    env: str = ""


def applications(folder: Folder) -> dict[str, Package]:
    """Return the packages that can be started, by their folders: a workspace's members, or else the root."""
    root = Package(folder)
    members = {member.place: member for member in root.members() if _is_application(member)}
    if members and (root.delegates() or not root.start()):
        return members
    if root.start():
        return {".": root}
    raise NotRunnableError(
        f"{folder.path}/package.json does not say how to start a server: add a script 'start' or 'dev', or a Dockerfile"
    )


def _is_application(member: Package) -> bool:
    """Whether a member of a workspace serves. Libraries have development scripts too, and say what they export."""
    is_library = member.field("types") or member.field("module") or member.table("peerDependencies")
    return bool(member.start()) and not is_library


def check(folder: Folder) -> None:
    """Raise if there is no package to start."""
    applications(folder)


def generate(folder: Folder, target: str) -> GeneratedDockerfile:
    root = Package(folder)
    packages = applications(folder)
    package = packages[choose_program(packages, target, folder.path.name)]
    start = package.start()
    manager = _manager(root)
    major = root.node_major()
    assert start is not None
    tools = _global_tools(root, package, start, manager)
    needs_all = _installs_from_sources(root) or manager.env
    inputs = [name for name in _INSTALL_INPUTS if folder.has(name) and not NPM_LOGIN.search(folder.text(name))]
    has_prisma = "prisma" in package.dependencies and any(package.folder.files(".prisma"))
    needs_ps = any(tool in root.dependencies | package.dependencies for tool in _NEED_PS)
    libraries = _libraries_to_build(root, package)
    dependencies = lines(
        f"FROM node:{major} AS dependencies",
        tools,
        manager.env,
        f"WORKDIR {APP}",
        "COPY . ." if needs_all else f"COPY {' '.join(inputs)} ./",
        f"RUN {cache_mounts(manager.cache)} \\",
        f"    {'export HUSKY=0 && ' * ('husky' in root.dependencies)}{manager.install}",
    )
    run = lines(
        f"FROM node:{major}{'' if has_prisma or needs_ps else '-slim'}",  # Prisma needs OpenSSL
        tools,
        manager.env,
        make_folders(_USER),
        f"COPY --from=dependencies --chown={_USER} {APP} {APP}",
        f"WORKDIR {APP}",
        f"USER {_USER}",
        *_settings(package, start, major),
        f"CMD {exec_form(*_command(start, manager))}",
        "" if needs_all else f"COPY --chown={_USER} . .",  # a second copy would undo what the installation changed
        *(f"RUN cd {plain(library)} && {manager.name} run build" for library in libraries),
        f"WORKDIR {APP}/{plain(package.place)}" * (package.place != "."),
        "RUN npx prisma generate" * has_prisma,
        f"RUN {manager.name} run build" * start.needs_build,
    )
    compiled = [one.place for one in (root, *root.members()) if compiles_on_install(one.folder.path)]
    rebuilt = "|".join(
        [f"(.*/)?({_REBUILT_FOR})", *(f"{re.escape(library)}/.*" for library in (*libraries, *compiled))]
    )
    rebuilt_for = re.compile(".*" if start.needs_build or "." in compiled else rebuilt)
    return GeneratedDockerfile("Node.js", f"{dependencies}\n{run}", rebuilt_for=rebuilt_for)


def _installs_from_sources(root: Package) -> bool:
    """Whether the installation may read any file: for lifecycle scripts, local packages, patches or a vendored Yarn."""
    has_hooks = not all(re.fullmatch(r"|husky( install)?", root.scripts.get(name, "")) for name in INSTALL_HOOKS)
    is_local = any(spec.startswith(("file:", "link:", "patch:", ".")) for spec in root.dependencies.values())
    has_files = root.root.first(".yarnrc", ".pnpmfile.cjs") or (root.root.path / "patches").is_dir()
    return bool(has_hooks or is_local or has_files or root.members())


def _manager(root: Package) -> _Manager:
    """Choose the package manager by ``packageManager``, else by the lock file.

    It is installed from the npm registry, which a company mirrors, and not by Corepack, which newer images lack.
    """
    folder = root.root
    declared = root.field("packageManager")
    version = first_group(r"^(?:pnpm|yarn)@([0-9]+(?:\.[0-9]+)*)", declared)
    lock = folder.first(*_LOCK_FILES)
    name = first_group(r"^(npm|pnpm|yarn)@", declared) or _LOCK_FILES.get(lock, "")
    if name == "pnpm" or (not name and folder.has("pnpm-workspace.yaml")):
        lock_version = first_group(r"^lockfileVersion: '?([0-9]+)", folder.text("pnpm-lock.yaml"))
        engine = first_group(r"^[\^~]?([0-9]+)", root.table("engines").get("pnpm", ""))
        version = version or engine or _PNPM_BY_LOCK_VERSION.get(lock_version, "10")
        return _Manager("pnpm", f"pnpm@{version}", "/var/cache/pnpm", "pnpm install --store-dir /var/cache/pnpm")
    if name == "yarn":
        if version.startswith("1.") or not (version or "\n__metadata:" in folder.text("yarn.lock")):
            install = "yarn install --ignore-engines --cache-folder /var/cache/yarn --mutex file:/var/cache/yarn/lock"
            return _Manager("yarn", f"yarn@{version or 1}", "/var/cache/yarn", install)
        install = "YARN_GLOBAL_FOLDER=/var/cache/berry yarn install"
        env = "ENV YARN_NODE_LINKER=node-modules"
        return _Manager("yarn", f"@yarnpkg/cli-dist@{version or 4}", "/var/cache/berry", install, env)
    # The second command serves a lock file that is out of date, and peer dependencies that only npm 6 accepted.
    first = "npm ci" if folder.first("package-lock.json", "npm-shrinkwrap.json") else "npm install"
    return _Manager("npm", "", "/root/.npm", f"{first} --no-audit || npm install --no-audit --legacy-peer-deps")


def _global_tools(root: Package, package: Package, start: Start, manager: _Manager) -> str:
    """Return the ``RUN`` that installs the package manager, and the tools that scripts expect on the PATH."""
    commands = [package.expanded(start.script), *start.command[:1], package.expanded("build") * start.needs_build]
    words = set(re.findall(r"(?:^|[&;|\"']|\w=\S+ )\s*([\w-]+)", "\n".join(commands), re.MULTILINE))
    missing = [tool for tool in _GLOBAL_TOOLS if tool in words and tool not in root.dependencies | package.dependencies]
    names = " ".join(filter(None, [manager.package, *missing]))
    return f"RUN {cache_mounts('/root/.npm')} npm install --global --force {names}" if names else ""


def _libraries_to_build(root: Package, package: Package) -> list[str]:
    """Return the folders of the workspace's packages that ``package`` needs and that have a build, in their order."""
    members = {member.field("name"): member for member in root.members()}
    ordered = []

    def visit(user: Package) -> None:
        for library in [members.pop(name) for name in user.dependencies if name in members]:
            visit(library)
            if "build" in library.scripts:
                ordered.append(library.place)

    visit(package)
    return ordered


def _settings(package: Package, start: Start, major: int) -> list[str]:
    """Return the instructions that make the program listen on every address, at a known port."""
    env = "HOST=0.0.0.0"
    old_tools = (package.dependencies.get(name, "") for name in ("react-scripts", "@vue/cli-service", "webpack"))
    if major >= 17 and any(re.match(r"[\^~]?[1-4]\.", version) for version in old_tools):
        env += " NODE_OPTIONS=--openssl-legacy-provider"  # webpack 4 hashes with MD4
    if "react-scripts" in package.dependencies:
        env += " BROWSER=none CI=true" * (not start.needs_build)  # otherwise it exits when its input ends
    if start.port:
        return [f"ENV PORT={start.port} {env}", f"EXPOSE {start.port}"]
    script = package.expanded(start.script) or " ".join(start.command)
    if given := first_group(r"(?:--port[= ]|\bPORT=)([0-9]{2,5})\b", script):
        return [f"ENV PORT={given} {env}", f"EXPOSE {given}"]
    names = [package.named_file(script), *package.folder.files(*SOURCE_SUFFIXES)]
    sources = (name for name in names if not re.search(r"\.(test|spec|min)\.|(^|/)(public|static)/", name))
    usual = int(first_group(r"^PORT\s*=\s*([0-9]{2,5})\b", package.folder.text(".env")) or 3000)
    port, exposed = port_instructions(map(package.folder.text, sources), usual)
    return [f"{port} {env}", exposed]


def _command(start: Start, manager: _Manager) -> tuple[str, ...]:
    separator = ("--",) if manager.name == "npm" and start.arguments else ()
    return start.command or (manager.name, "run", start.script, *separator, *start.arguments)
