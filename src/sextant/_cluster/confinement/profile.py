"""Sandbox profiles: the host paths that each system can access, resolved for one data directory."""

import os
import re
import ssl
import stat
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

import sextant
from sextant._cluster.confinement.configured import Needs, expand, fixed_part, needs_of
from sextant._cluster.confinement.declarations import ENTRY_POINT_GROUP, entry_point_name
from sextant._cluster.confinement.sandbox import Grant
from sextant._cluster.layout import Layout
from sextant._cluster.systems import System, systems
from sextant._shared.foundation import config
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.programs import find_program
from sextant._shared.wire.lent_ports import LENDABLE_PORTS, borrower_socket, lender_socket
from sextant._shared.wire.trust import SYSTEM_BUNDLES

OVERRIDES_FILE = "confinement.yaml"
_PROGRAMS = ("/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/nix/store", "/etc/alternatives")
_MACHINE = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/sys/fs/cgroup", "/sys/devices/system/cpu")
_ETC = (
    *("resolv.conf", "hosts", "host.conf", "nsswitch.conf", "gai.conf", "protocols", "services", "passwd", "group"),
    *("ld.so.cache", "localtime", "os-release", "machine-id", "mime.types", "ssl/certs", "ssl/openssl.cnf"),
    *("pki/tls/certs", "pki/ca-trust", "ca-certificates", "crypto-policies"),
    *(bundle.removeprefix("/etc/") for bundle in SYSTEM_BUNDLES),
)
_REPLACED = (Path("/etc/resolv.conf"), Path("/etc/hosts"))
_PATH_VARIABLES = ("SEXTANT_ENVOY", "LD_LIBRARY_PATH", "SSL_CERT_FILE", "SSL_CERT_DIR")
_REGISTRY_HOSTS = ("/etc/containerd/certs.d", "/etc/docker/certs.d")


class Override(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One system's entry in ``confinement.yaml``: grants it extra host paths, or disables its sandbox."""

    enabled: bool = True
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Profile:
    """A system's sandbox profile: the host paths and Linux capabilities that it keeps.

    ``capabilities`` maps each capability to the reason for keeping it. If ``obstacle`` is set, it says why the
    system cannot be sandboxed.
    """

    grants: frozenset[Grant]
    capabilities: dict[str, str]
    obstacle: str
    problems: tuple[str, ...] = ()
    """Errors for configured output paths that could not be created. Those paths are not mounted."""
    inputs: frozenset[Path] = frozenset()
    """The configuration files that were read, and the directories in which patterns were expanded."""
    warnings: tuple[str, ...] = ()
    """A line for each path that is accessible although no component has declared that."""


def load_overrides(layout: Layout) -> dict[str, Override]:
    """Read ``confinement.yaml`` of the data directory.

    Raises:
        ConfigError: it is malformed, or names a system that is never confined.

    """
    file = layout.root / OVERRIDES_FILE
    overrides = {}
    for name, entry in config.read_mapping(file, missing_ok=True).items():
        try:
            overrides[name] = msgspec.convert(entry, Override)
        except msgspec.ValidationError as error:
            expected = "{read: [PATH], write: [PATH], enabled: true}"
            raise config.ConfigError(f"{file}: {name}: {error} (expected {expected})") from error
    valid = [system.name for system in systems() if system.confinement] if overrides else []
    if unknown := sorted(overrides.keys() - valid, key=str):
        raise config.ConfigError(f"{file}: unknown system {unknown[0]!r} (valid values: {', '.join(valid)})")
    return overrides


def profile_of(
    system: System, layout: Layout, named_by_objects: Iterable[Path] = (), *, is_update: bool = False
) -> Profile:
    """Compute a system's current sandbox profile, and create the missing files and directories that it will write.

    ``named_by_objects`` lists extra host paths that API objects refer to, such as models. With ``is_update``, for a
    sandbox that already runs, installed software is left out, except for files that get replaced on a running machine.
    """
    declared, override = system.confinement, load_overrides(layout).get(system.name, Override())
    assert declared is not None, "only asked for a system that is confined"
    own = (system.scratch(layout), *(layout.root / name for name in declared.directories))
    for directory in (*own, layout.allowed_users):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    file = layout.root / (declared.configuration or f"{system.name}.yaml")
    if file.parent in own and not presence.has_settings(file):
        file.touch(mode=0o600)  # or the system could write it, and so name any path
    # Configurations of earlier releases name the administrator's kubeconfig: the system finds its own there.
    aliases = {layout.kubeconfig: system.kubeconfig(layout)} if system.api_rules else {}
    base = file.parent if declared.paths_start_at_file else Path.cwd()
    needs = needs_of(file, base, (*own, *aliases), f"SEXTANT_{system.name.upper()}_", system.name)
    if declared.generated_configuration:
        generated = layout.root / declared.generated_configuration
        needs.read |= {generated, *needs_of(generated, base, own, system=system.name).read}
    if declared.fallback_configuration and (fallback := layout.root / declared.fallback_configuration).exists():
        needs.read |= {fallback, *needs_of(fallback, base, own, system=system.name).read}
    warnings = _settle_undeclared(needs, override, system, layout)
    switched = [name for switch in needs.switches for name in declared.reads_if_enabled.get(switch, ())]
    needs.read |= {*named_by_objects, *(layout.root / name for name in (*override.read, *switched))}
    needs.written_directories |= {layout.root / name for name in override.write}
    needs.read |= {Path(path).absolute() for name in declared.programs if (path := find_program(name))}
    if declared.uses_registry_hosts:
        needs.read |= _registry_hosts()
    if declared.pulls_artifacts or needs.names_artifacts:
        logins = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker").absolute() / "config.json"
        needs.read |= {logins, *_registry_hosts()}
    problems: list[str] = []
    named = {*_named_grants(needs, layout, own, problems), *map(Grant, _REPLACED if is_update else installed_paths())}
    grants = {part for grant in named for form in _with_real_path(grant) for part in grants_around(form, layout.root)}
    writable = {*own, *(grant.path for grant in grants if grant.is_writable)}
    grants = {grant for grant in grants if writable.isdisjoint((grant.path, *grant.path.parents))}
    grants |= {*(Grant(path, is_writable=True) for path in writable), Grant(file), Grant(system.credentials(layout))}
    grants.add(Grant(layout.allowed_users))
    grants |= _lending_grants(system, layout)
    grants = {grant for grant in grants if grant.path not in aliases}
    grants |= {Grant(path, source=str(source)) for path, source in aliases.items()}
    obstacle = needs.obstacle if override.enabled else f"{layout.root / OVERRIDES_FILE} says so"
    inputs = frozenset({layout.root / OVERRIDES_FILE, *needs.configurations, *map(fixed_part, needs.read)})
    return Profile(frozenset(grants), _capabilities(needs, grants), obstacle, tuple(sorted(problems)), inputs, warnings)


def _lending_grants(system: System, layout: Layout) -> set[Grant]:
    """Return the folders through which a system and the borrowers of its ports pass connections, and create them."""
    borrowers = [borrower_socket(layout.lent_ports, port) for port in LENDABLE_PORTS.intersection(system.ports)]
    own = [lender_socket(borrower).parent for borrower in borrowers]
    for directory in (layout.lent_ports, *own):
        directory.mkdir(mode=0o700, exist_ok=True)
    return {Grant(layout.lent_ports), *(Grant(directory, is_writable=True) for directory in own)} if own else set()


def _settle_undeclared(needs: Needs, override: Override, system: System, layout: Layout) -> tuple[str, ...]:
    """Let ``confinement.yaml`` decide on the paths whose access is only guessed, and warn of the others."""
    read, written = ({layout.root / name for name in names} for names in (override.read, override.write))
    needs.written_directories -= read & needs.undeclared.keys()
    needs.written_files -= read & needs.undeclared.keys()
    outputs = needs.written_directories | needs.written_files
    return tuple(
        f"{system.name} may {'write to' if path in outputs else 'read'} {path} only because of the name of the setting "
        f"{key}: list the path under read or write in {layout.root / OVERRIDES_FILE}, or give the component's package "
        f'the entry point "{entry_point_name(key)}" in the group {ENTRY_POINT_GROUP}, with the value read, write_file, '
        "write_directory or unused"
        for path, key in sorted(needs.undeclared.items())
        if path in outputs or expand(path)
        if (written if path in outputs else read | written).isdisjoint((path, *path.parents))
    )


def _registry_hosts() -> set[Path]:
    """Return the directories with registries' mirrors and certificates, and the files named in ``hosts.toml``."""
    texts = [file.read_text(errors="replace") for root in _REGISTRY_HOSTS for file in Path(root).glob("*/hosts.toml")]
    return {Path(name) for name in (*_REGISTRY_HOSTS, *re.findall(r"""["'](/[^"'\n]+)["']""", "\n".join(texts)))}


def _named_grants(needs: Needs, layout: Layout, own: tuple[Path, ...], problems: list[str]) -> Iterator[Grant]:
    """Yield the sandbox mounts for the paths that a system's configuration names.

    ``own`` lists the system's own writable directories. Paths in writable directories are skipped, as the system could
    plant symlinks there. Errors for output paths that cannot be created are appended to ``problems``.
    """
    written = {*own, *(path for path in needs.written_directories if not layout.root.is_relative_to(path))}

    def outside(paths: Iterable[Path]) -> list[Path]:
        return [path for path in paths if path.parent != path and path not in own and written.isdisjoint(path.parents)]

    for pattern in outside(needs.read | needs.configurations):
        directory = fixed_part(pattern)
        if layout.root.is_relative_to(directory.resolve()):
            yield from map(Grant, outside(expand(pattern)))
        else:
            yield Grant(directory)
            yield from (Grant(match) for match in outside(expand(pattern)) if match.is_symlink())
    files = [file for file in outside(needs.written_files) if not file.is_relative_to("/dev")]
    for output in (*outside(needs.written_directories), *files):
        try:
            _create_output(output, is_directory=output in needs.written_directories)
        except OSError as error:
            problems.append(f"cannot create {output}: {error.strerror}")
        else:
            yield Grant(output, is_writable=True)


def _create_output(path: Path, *, is_directory: bool) -> None:
    if path.exists():
        return
    if not path.parent.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
    if is_directory:
        path.mkdir(mode=0o700)
    else:
        path.touch(mode=0o600)


def installed_paths() -> set[Path]:
    """Return the host paths that every sandbox needs.

    They are Python and its packages, and the OS' programs, libraries and public settings.
    """
    trust = ssl.get_default_verify_paths()
    finders = [module for name, module in list(sys.modules.items()) if name.startswith("__editable__")]
    names = [
        *(*_PROGRAMS, *_MACHINE, *(f"/etc/{name}" for name in _ETC), trust.cafile, trust.capath),
        *(sys.prefix, sys.base_prefix, *sys.path, *sextant.__path__),
        *(path for finder in finders for path in getattr(finder, "MAPPING", {}).values()),
        *(path for name in _PATH_VARIABLES for path in os.environ.get(name, "").split(os.pathsep)),
    ]
    return {Path(os.path.abspath(name)) for name in names if name and name != "/"}  # noqa: PTH100 - links stay


def _with_real_path(grant: Grant) -> set[Grant]:
    return {grant, Grant(Path(os.path.realpath(grant.path)), grant.is_writable)}


def grants_around(grant: Grant, hidden: Path) -> Iterator[Grant]:
    """Yield the sandbox mount ``grant``, or substitutes if it would expose ``hidden``, such as the data directory.

    A directory that contains it is replaced by mounts of its other entries.
    """
    real = Path(os.path.realpath(grant.path))
    if not hidden.is_relative_to(real):
        yield grant
    elif real not in (hidden, real.parent):
        for entry in grant.path.iterdir():
            if not entry.is_symlink():
                yield from grants_around(Grant(entry, grant.is_writable), hidden)


def _capabilities(needs: Needs, grants: set[Grant]) -> dict[str, str]:
    kept = {"CAP_NET_BIND_SERVICE": "its configuration has a port below 1024"} if needs.has_privileged_port else {}
    matches = {Grant(match) for pattern in needs.read for match in expand(pattern)}
    if closed := sorted(grant.path for grant in grants | matches if _is_closed_to_root(grant)):
        kept["CAP_DAC_OVERRIDE"] = f"{closed[0]} is closed to all but another user"
    return kept


def _is_closed_to_root(grant: Grant) -> bool:
    """Whether a mounted path's permission bits deny the needed access to uid 0 without capabilities."""
    try:
        status = grant.host_path.stat()
    except OSError:
        return False
    wanted = os.R_OK | (os.W_OK if grant.is_writable else 0) | (os.X_OK if stat.S_ISDIR(status.st_mode) else 0)
    shift = 6 if status.st_uid == 0 else 3 if status.st_gid == os.getegid() else 0
    return status.st_mode >> shift & wanted != wanted
