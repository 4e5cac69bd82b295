"""A cluster's state as one archive, and back; and the end of a cluster: all of it for whoever may start one, root or not.

Files that containers made without root belong to ids that only the node's namespaces have: there the work is done anew, as root.
"""

import gzip
import os
import shutil
import signal
import subprocess
import tarfile
import zlib
from pathlib import Path

import click

from sextant.cli.cluster import supervisor_pid
from sextant.cli.invocation import to_type
from sextant.cli.layout import Layout
from sextant.cli.supervision.leftovers import leftovers
from sextant.cli.supervision.occupancy import has_running_pods
from sextant.cli.systems import systems
from sextant.cli.wiring.defaults import relocate_telemetry
from sextant.foundation.errors import SextantError

_SETTINGS = (
    "admission.yaml",
    "audit-policy.yaml",
    "authentication.yaml",
    "encryption.yaml",
    "scheduler.yaml",
    "runtime.toml",
    "kubelet.yaml",
    "certs.d",
)
KEPT = ("pki", "store", "node/volumes", "kubeconfig", "metrics", "mesh", "registry", "run/cluster.json", *_SETTINGS)
"""What cannot be made anew, besides the systems' own configurations."""
KNOWN = ("runtime", "node", "run", "logs", "telemetry", "image-policies.json", *KEPT)
_MOUNTINFO = Path("/proc/self/mountinfo")
_ORIGIN = "comment"
"""The archive's header that names the data directory it was made of; every tar passes over this one."""


def _configurations() -> list[str]:
    return [f"{system.name}.yaml" for system in systems()]


class BackupError(SextantError):
    """The archive cannot be made or used, or the cluster not be forgotten."""


def is_data_directory(layout: Layout) -> bool:
    """Whether a cluster was there, or nothing is. Names such as ``store`` and ``logs`` prove nothing: projects have them."""
    if layout.cluster_file.exists() or layout.keeper_lock.exists():
        return True
    if layout.store.is_dir() and (layout.pki / "ca.crt").exists():
        return True
    return layout.root.is_dir() and all(path.is_dir() for path in layout.root.rglob("*"))


def require_stopped(layout: Layout) -> None:
    if supervisor_pid(layout) is not None or leftovers(layout) or has_running_pods(layout):
        raise BackupError(f"the cluster in {layout.root} runs: stop it with '{to_type('down', layout=layout)}' first")


def save(layout: Layout, archive: Path) -> None:
    """Write what ``KEPT`` names to an archive that only its owner can read, and that appears when it is whole."""
    if not layout.store.exists():
        raise BackupError(f"there is no cluster in {layout.root}")
    temporary = archive.with_name(f".{archive.name}.part")
    headers = {_ORIGIN: str(layout.root)}
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            with tarfile.open(
                fileobj=file, mode="w:gz" if archive.suffix in (".gz", ".tgz") else "w", pax_headers=headers
            ) as tar:
                for name in (*KEPT, *_configurations()):
                    if (layout.root / name).exists():
                        tar.add((layout.root / name).resolve(), name)  # it may be a link to a larger disk
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(archive)
    except OSError as error:
        if error.filename not in (None, str(temporary), temporary):
            raise
        raise BackupError(f"{archive} cannot be written: {error.strerror or error}") from error
    finally:
        temporary.unlink(missing_ok=True)


def restore(layout: Layout, archive: Path) -> None:
    """Put an archive's content back where no cluster is.

    Raises:
        BackupError: there is one, or the archive is none of a cluster.

    """
    if layout.store.exists() and any(layout.store.iterdir()):
        forget = to_type("forget", layout=layout)
        raise BackupError(f"there is a cluster in {layout.root}: choose another --data-dir, or '{forget}' first")
    try:
        with tarfile.open(archive) as tar:
            members = tar.getmembers()
            _require_whole(tar)
            if "store" not in {member.name for member in members}:
                raise BackupError(f"{archive} is no backup of a cluster: there is no store in it")
            layout.create()
            tar.extraction_filter = staticmethod(lambda member, _path: member)  # owners and modes are part of the data
            for member in members:
                _require_inside(layout.root, member, archive)
                if not member.name.startswith("node/volumes/"):  # the cluster's own files are its new owner's
                    member.uid, member.gid = os.geteuid(), os.getegid()
                tar.extract(member, layout.root, numeric_owner=True)
            if origin := tar.pax_headers.get(_ORIGIN):
                relocate_telemetry(Layout(Path(origin)), layout)
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise BackupError(f"{archive} is no backup of a cluster: it is damaged or incomplete: {error}") from error
    except tarfile.TarError as error:
        raise BackupError(f"{archive} is no backup of a cluster: {error}") from error


def _require_whole(tar: tarfile.TarFile) -> None:
    """Read what follows the last member: tarfile takes a cut for the end, and stops before gzip's checksum."""
    file = tar.fileobj
    assert file is not None, "the archive is open"
    file.seek(tar.offset)
    end = bytes(2 * tarfile.BLOCKSIZE)
    if file.read(len(end)) != end:
        raise EOFError("the end-of-archive marker is missing")
    while file.read(tarfile.RECORDSIZE):
        pass


def _require_inside(root: Path, member: tarfile.TarInfo, archive: Path) -> None:
    """Refuse what would be written elsewhere: by its name, or through a link that came before it."""
    target = root / member.name
    names = [target.parent.resolve(), *([(root / member.linkname).resolve()] if member.islnk() else [])]
    if ".." in Path(member.name).parts or not all(name.is_relative_to(root.resolve()) for name in names):
        raise BackupError(f"{archive}: {member.name!r} leads out of the data directory")


def forget(layout: Layout) -> None:
    """Delete everything that is a cluster's; the directory itself stays if there is anything else in it."""
    node = layout.root.resolve() / "node"
    if inside := [path for path in _mount_points() if path.is_relative_to(node)]:
        raise BackupError(f"{inside[0]} is still mounted: '{to_type('down', layout=layout)}' first")
    for name in (*KNOWN, *_configurations()):
        path = layout.root / name
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    if not any(layout.root.iterdir()) and not layout.root.is_mount():
        layout.root.rmdir()


def _mount_points() -> list[Path]:
    """The kernel names them without links, and writes a space as an octal escape."""
    fields = (line.split(b" ")[4] for line in _MOUNTINFO.read_bytes().splitlines())
    return [Path(os.fsdecode(field.decode("unicode_escape").encode("latin-1"))) for field in fields]


def done_as_root(layout: Layout, *words: str) -> bool:
    """Do ``sextant WORDS`` as root of a node's namespaces, where this user can have such; False where there is no need.

    Raises:
        BackupError: it failed; the text is the command's own.

    """
    if os.geteuid() == 0:
        return False
    from sextant.cli.rootless.node import ensure_keeper, entering
    from sextant.cli.rootless.support import missing

    if missing():
        return False
    keeper = ensure_keeper(layout.create())
    try:
        command = entering(keeper, [*words, "--data-dir", str(layout.root)])
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - our own command
    finally:
        os.kill(keeper, signal.SIGKILL)
    if done.returncode:
        raise BackupError(done.stderr.strip().removeprefix("error: "))
    click.echo(done.stderr, err=True, nl=False)
    return True
