"""Runs the build code of a project and its dependencies without the user's home, kubeconfig or the cluster's keys."""

import asyncio
import json
import os
import re
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import BinaryIO

from sextant._cluster.confinement.launcher import PASSED_VARIABLES, Network, launch_command
from sextant._cluster.confinement.profile import grants_around, installed_paths
from sextant._cluster.confinement.sandbox import Grant
from sextant._cluster.images import closed_ranges
from sextant._cluster.layout import Layout
from sextant._shared.foundation.children.blocking import blocking_output, run_blocking
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.context_copy import copy_visible
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.network import ConfiguredServer, configured_servers
from sextant._shared.images.building.slirp_network import remedy_for, slirp_settings
from sextant._shared.images.building.step_hook import with_slirps_resolver
from sextant._shared.images.building.steps import Launcher, Progress
from sextant._shared.kube.client.kubeconfig import default_paths
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.python_metadata import text_of
from sextant._tools.project.sources.watching import take_snapshot
from sextant._tools.project.trust.approval import Approver, Trust

_PATH_SETTINGS = re.compile(r"PIP_(?!CACHE_DIR|LOG|SRC|TARGET)\w+|\w+_CA_?(BUNDLE|INFO)")
_PATH_OPTIONS = re.compile(
    r"^(?:(?:client[-_])?cert|find[-_]links|constraint|[\w-]*index[-_]url)\b.*(?:\n[ \t].*)*", re.MULTILINE
)
_INDEX_OPTIONS = re.compile(r"^(?:find[-_]links|[\w-]*index[-_]url)\b.*(?:\n[ \t].*)*", re.MULTILINE)
_PROXY_OPTION = re.compile(r"^proxy\s*[=:][ \t]*(\S+)", re.MULTILINE)
_RESOLV_CONF = Path("/etc/resolv.conf")
_ABSOLUTE_PATH = re.compile(r"(?:^|[\s=]|file://)(/\S+)")
_SYSTEM_SETTINGS = ("/etc/pip.conf", "/etc/xdg/pip/pip.conf", "/etc/gitconfig", "/etc/ld.so.conf", "/etc/ld.so.conf.d")


class BuildSandbox(Launcher):
    """Runs tools in a sandbox that shows installed software, pip's settings and, read-only, a project's ``boundary``.

    pip gets the network of a build's step, and other tools none. Where the kernel permits no sandbox, tools run without
    one only if ``trust`` or the user approves, and never if ``is_required``. ``pip_cache`` must not be shared with
    another project.
    """

    def __init__(
        self,
        boundary: Boundary,
        data_directory: Path,
        progress: Progress,
        *,
        is_required: bool = False,
        pip_cache: Path | None = None,
        trust: Trust | None = None,
    ) -> None:
        self.approver = Approver(trust or Trust(), boundary.root, "build", data_directory, progress)
        self._may_run_unconfined = False
        self.boundary = boundary
        self._layout = Layout(data_directory)
        self._hidden = [path.resolve() for path in (data_directory, *default_paths())]
        self._progress = progress
        self.is_required = is_required
        self._pip_cache = pip_cache

    async def seek_approval(self) -> None:
        if self.is_required or self._may_run_unconfined or not await asyncio.to_thread(lambda: self._obstacle):
            return
        self._may_run_unconfined = await self.approver.permits("run with all your rights, for lack of a sandbox")
        if self._may_run_unconfined:
            self._progress(f"warning: the packages' build code runs unconfined, with all your rights: {self._obstacle}")

    def command(self, argv: Sequence[str], *writable: Path, built: Iterable[Path] = ()) -> list[str]:
        return self._launch(argv, writable, built, "none")

    def pip(
        self, argv: Sequence[str], *writable: Path, built: Iterable[Path] = (), env: Mapping[str, str] | None = None
    ) -> list[str]:
        """Return the command that runs pip. If that cannot get a network of its own, it runs no build code unasked."""
        if self._obstacle:
            return self._launch(argv, writable, built, "host")
        network = slirp_settings(_pip_servers({**os.environ, **(env or {})}), closed_ranges(self._layout))
        if not (cause := self._network_obstacle):
            return self._launch(argv, writable, built, network)
        if self.approver.trust.approves_all and not self.is_required:
            self._progress(f"warning: the packages' build code can reach all servers of this machine, as {cause}")
            return self._launch(argv, writable, built, "host")
        remedy = remedy_for(cause) + ("" if self.is_required else ", or give it this machine's with --yes")
        refusal = f"a package is not a wheel, and its build code cannot get a network of its own, as {cause}: {remedy}"
        return self._launch(_for_wheels_only(argv, refusal, network), writable, built, "host")

    def _launch(
        self, argv: Sequence[str], writable: Sequence[Path], built: Iterable[Path], network: Network
    ) -> list[str]:
        work = writable[0]
        env = {"TMPDIR": str(writable[0])}
        if self._pip_cache:
            self._pip_cache.mkdir(mode=0o700, parents=True, exist_ok=True)
            writable, env["PIP_CACHE_DIR"] = (*writable, self._pip_cache), str(self._pip_cache)
        if self._obstacle:
            if not self._may_run_unconfined:
                last_resort = "drop --strict" if self.is_required else "allow that with --yes"
                remedy = f"run 'sextant doctor --fix', add a Dockerfile, or {last_resort}"
                message = f"the packages' build code cannot be confined: {self._obstacle}: {remedy}"
                raise self.approver.trust.refusal(message)
            return launch_command(argv, None, env, work)
        grants = self._software | {
            Grant(form, is_writable=True) for path in writable for form in (path, path.resolve())
        }
        readable = _without(map(Grant, (self.boundary.root, *self.boundary.allowed)), self._hidden)
        folders = {path.resolve() for path in built if path.is_dir()}
        for folder in (folder for folder in folders if folders.isdisjoint(folder.parents)):
            readable = {grant for grant in readable if not grant.path.is_relative_to(folder)}
            grants = self._with_copy(folder, grants, work)
        shown = {grant.path: grant for grant in (*readable, *sorted(grants))}
        if not isinstance(network, str):
            shown[_RESOLV_CONF] = _own_resolv_conf(work)
        return launch_command(argv, shown.values(), env, work, network=network)

    def check_output(self, directory: Path, work: Path) -> None:
        own = Boundary.of(work)
        for path in (
            directory,
            *(presence.walk(directory) if own.contains(directory) and presence.is_dir(directory) else ()),
        ):
            if path.is_symlink() and not own.contains(path):
                raise DevError(f"the build code of a package has left a link to {path.readlink()}, outside its sandbox")

    def check_library(self, library: Path, work: Path) -> None:
        self._visible(work).check(library, "the shared library")

    def open_source(self, file: Path) -> BinaryIO:
        return self.boundary.open(file)

    def open_library(self, library: Path, work: Path) -> BinaryIO:
        return self._visible(work).open(library)

    def _visible(self, work: Path) -> Boundary:
        return self.boundary.allowing(work, *(grant.path for grant in self._software))

    @cached_property
    def _software(self) -> set[Grant]:
        installed = installed_paths() - ({Path.cwd()} - {Path(sys.prefix)})  # `python -m` puts it on the import path
        grants = _without(map(Grant, installed), [Path.home().resolve()]) | set(map(Grant, _pip_inputs()))
        return _without({*grants, *(Grant(grant.path.resolve()) for grant in grants)}, self._hidden)

    @cached_property
    def _obstacle(self) -> str:
        """Why there can be no sandbox, or ""."""
        cause = self._failure_with("none")
        return cause and f"a sandbox needs Linux 5.12 and the right to make mount or user namespaces ({cause})"

    @cached_property
    def _network_obstacle(self) -> str:
        """Why the sandbox can have no network of its own, or ""."""
        return self._failure_with(slirp_settings((), ()))

    def _failure_with(self, network: Network) -> str:
        nothing = [sys.executable, "-I", "-S", "-c", ""]
        with work_directory() as scratch:
            done = run_blocking(*launch_command(nothing, self._software, {}, Path(scratch), network=network), cwd="/")
        if not done.returncode:
            return ""
        return done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}"

    def _with_copy(self, folder: Path, grants: set[Grant], work: Path) -> set[Grant]:
        """Return ``grants`` with a writable copy in place of ``folder``: build backends write beside the sources."""
        if not any(map(folder.is_relative_to, (self.boundary.root, *self.boundary.allowed))):
            raise DevError(f"a package's folder leads to {folder}, outside the project")
        copy = Path(tempfile.mkdtemp(dir=work, prefix="sources-"))
        for file in take_snapshot(folder):
            if not any(map(file.is_relative_to, self._hidden)):
                copy_visible(file, copy / file.relative_to(folder), DockerIgnore(folder), may_be_link=True)
        below = {
            grant for grant in (*grants, Grant(folder / ".git", is_resolved=True)) if grant.path.is_relative_to(folder)
        }
        mounted = {grant for grant in below if grant.path.is_dir() and grant.path.resolve() == grant.path != folder}
        for grant in mounted:
            (copy / grant.path.relative_to(folder)).mkdir(parents=True, exist_ok=True)
        return (grants - below) | mounted | {Grant(folder, is_writable=True, source=str(copy))}


def _without(grants: Iterable[Grant], hidden: Iterable[Path]) -> set[Grant]:
    for path in hidden:
        grants = [part for grant in grants for part in grants_around(grant, path)]
    return set(grants)


def _for_wheels_only(argv: Sequence[str], refusal: str, network: JSONObject) -> list[str]:
    """Return a command that runs the pip of ``argv``, and fails with ``refusal`` where that would run build code.

    It connects only where it could from the ``network`` that it lacks.
    """
    program, option, *arguments = argv
    if option == "--python":  # the pip of another Python, which would start its runner with ours
        location = blocking_output(program, "--version", cwd="/").partition(" from ")[2].rpartition(" (")[0]
        arguments[0] = f"{location}/__pip-runner__.py"
    script = Path(__file__).with_name("wheels_only.py")
    return [sys.executable, "-P", str(script), refusal, json.dumps(network), *arguments]


def _own_resolv_conf(work: Path) -> Grant:
    """Return a resolv.conf for a network of its own, which would not reach a name server on the machine's loopback."""
    file = Path(tempfile.mkdtemp(dir=work, prefix="network-"), _RESOLV_CONF.name)
    file.write_bytes(with_slirps_resolver(text_of(_RESOLV_CONF).encode()))
    return Grant(_RESOLV_CONF, source=str(file))


def _pip_servers(env: Mapping[str, str]) -> list[ConfiguredServer]:
    """Return the proxies and indexes that pip's variables in ``env`` and its configuration files name."""
    text = "\n".join(map(text_of, {*_pip_files(), Path(sys.prefix, "pip.conf")}))
    variables = [(name, value) for name, value in env.items() if PASSED_VARIABLES.fullmatch(name)]
    variables += [("PIP_PROXY", proxy) for proxy in _PROXY_OPTION.findall(text)]
    return configured_servers(variables, [env.get("PIP_FIND_LINKS", ""), *_INDEX_OPTIONS.findall(text)])


def _pip_files() -> set[Path]:
    user = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    files = {user / "pip/pip.conf", Path.home() / ".pip/pip.conf", *map(Path, _SYSTEM_SETTINGS)}
    return files | {Path(name).absolute() for name in [os.environ.get("PIP_CONFIG_FILE")] if name}


def _pip_inputs() -> set[Path]:
    """Return pip's configuration files, and the certificates and local indexes that they and its variables name."""
    files = _pip_files()
    settings = [option for file in files for option in _PATH_OPTIONS.findall(text_of(file))]
    names = filter(_PATH_SETTINGS.fullmatch, filter(PASSED_VARIABLES.fullmatch, os.environ))
    text = "\n".join([*settings, *(os.environ[name] for name in names)])
    return {path for path in (*files, *map(Path, _ABSOLUTE_PATH.findall(text))) if os.access(path, os.R_OK)}
