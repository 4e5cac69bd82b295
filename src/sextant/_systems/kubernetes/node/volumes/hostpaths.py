"""The kubelet's standard host paths as pods see them: /var/lib/kubelet, /var/log/pods and /var/log/containers.

Promises: a pod finds this node's own directories there, whether it mounts them, a child or a parent; nothing is created
in the host's /var/lib or /var/log for that, and no mount propagates to them.
"""

import contextlib
import os
import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.logs.links import POD_LOGS, links_directory
from sextant._systems.kubernetes.node.volumes.private_root import PrivateRoot

KUBELET_ROOT = Path("/var/lib/kubelet")
CONTAINER_LOGS = Path("/var/log/containers")
HOST_MOUNT = "..host"
"""In a view, the mount point of the host's directory."""
_VIEWS = "host-views"
_STANDARD_PATHS = (KUBELET_ROOT, POD_LOGS, CONTAINER_LOGS)


class HostPaths:
    """Translates the standard host paths to ``root``, the node's directory, and to ``log_root`` and its links.

    A pod that mounts a parent gets them mounted on top. Where the host lacks the mount points, it gets a *view* of the
    parent: a directory of the node with the mount points, and a link into ``..host`` for each entry of the host's.
    ``others`` maps further host paths to directories of the node; mounts of their parents are left as they are.
    The standard paths in ``of_host`` are not translated. With ``private``, volumes lead there instead of to the host.
    """

    def __init__(
        self,
        root: Path,
        log_root: Path,
        others: Mapping[Path, Path] = MappingProxyType({}),
        of_host: Collection[Path] = (),
        private: PrivateRoot | None = None,
    ) -> None:
        self.root = root
        self.private = private
        directories = {KUBELET_ROOT: root, POD_LOGS: log_root, CONTAINER_LOGS: links_directory(log_root)}
        self._kubelet_paths = {
            standard: actual for standard, actual in directories.items() if standard not in (actual, *of_host)
        }
        self._translated = {**self._kubelet_paths, **others}
        self._parents = sorted({parent for standard in self._kubelet_paths for parent in standard.parents})

    def make_directories(self) -> None:
        """Create the directories that manifests expect a kubelet to have."""
        for name in ("pods", "plugins", "plugins_registry", "device-plugins"):
            (self.root / name).mkdir(parents=True, exist_ok=True, mode=0o750)
        for actual in self._translated.values():
            actual.mkdir(parents=True, exist_ok=True, mode=0o755)
        if self.private:
            self.private.create(self._kubelet_paths)

    def locate(self, path: Path) -> Path:
        """Return the path on this machine of a ``hostPath`` or ``local`` volume."""
        translated = self.translate(path)
        is_own = any(map(_normal(translated).is_relative_to, self._translated.values()))
        return self.private.locate(_normal(translated)) if self.private and not is_own else translated

    def translate(self, path: Path | str) -> Path:
        """Return the path on this machine of a host path that a pod or a plug-in names."""
        if not os.fspath(path).startswith("/") or any(map(Path(path).is_relative_to, self._translated.values())):
            return Path(path)
        normal = _normal(path)
        for standard, actual in self._translated.items():
            if normal.is_relative_to(standard):
                translated = actual / normal.relative_to(standard)
                is_link = normal.parent == CONTAINER_LOGS and translated.is_symlink()
                if is_link and (log := _normal(translated.readlink())).is_relative_to(POD_LOGS):
                    return self.translate(log)
                return translated
        for parent in self._parents:
            if parent in normal.parents and normal not in self._parents:  # a pod may have created it in a view
                name = normal.relative_to(parent).parts[0]
                entry = self._view(parent) / name
                if not os.path.lexists(parent / name) and entry.exists() and not entry.is_symlink():
                    return self._view(parent) / normal.relative_to(parent)
        return Path(path)

    def resolve_sub_path(self, volume: Path, sub_path: str) -> tuple[Path, str]:
        """Return the volume and subPath to mount instead, if the subPath leads to a standard path or a parent."""
        if sub_path.startswith("/") or ".." in Path(sub_path).parts:
            return volume, sub_path
        for inner, actual in self._inside_private(volume).items():
            if Path(sub_path).is_relative_to(inner):
                return actual, "" if Path(sub_path) == inner else str(Path(sub_path).relative_to(inner))
        if _normal(volume) in self._parents:
            path = _normal(volume / sub_path)
            if path in self._parents:
                return path, ""
            for standard, actual in self._kubelet_paths.items():
                if path.is_relative_to(standard):
                    return actual, "" if path == standard else str(path.relative_to(standard))
        return volume, sub_path

    def container_mounts(self, mounts: Sequence[JSONObject]) -> list[JSONObject]:
        """Return CRI mounts with their host paths translated, and with what the mounts of parents need on top."""
        kept, added = [], []
        for mount in mounts:
            if not mount.get("hostPath"):
                kept.append(mount)
            elif _normal(mount["hostPath"]) not in self._parents and not self._inside_private(Path(mount["hostPath"])):
                kept.append({**mount, "hostPath": str(self.translate(mount["hostPath"]))})
            else:
                target = _normal(mount["containerPath"])
                inner = [path for other in mounts if target in (path := _normal(other["containerPath"])).parents]
                parts = self._mounts_of_parent(mount)
                added += [part for part in parts if not any(map(Path(part["containerPath"]).is_relative_to, inner))]
        return added + kept  # the pod's own mounts may be reached through a view's links

    def refresh(self, path: Path) -> None:
        """Show the host's new entries in the views that a mount of ``path`` has."""
        for parent in self._parents:
            if parent.is_relative_to(_normal(path)) and self._view(parent).exists():
                self._fill_view(parent)

    def _inside_private(self, folder: Path) -> dict[Path, Path]:
        """Return the kubelet's and the named paths below a folder of the private root, relative to that folder."""
        top = self.private.host_path_of(folder) if self.private else None
        if self.private is None or top is None:
            return {}
        places = {path: path for path in self.private.named} | self._kubelet_paths
        return {path.relative_to(top): actual for path, actual in places.items() if top in path.parents}

    def _mounts_of_parent(self, mount: JSONObject) -> Iterator[JSONObject]:
        top, target = _normal(mount["hostPath"]), _normal(mount["containerPath"])
        if inside := self._inside_private(top):
            yield mount | {"propagation": "PROPAGATION_PRIVATE"}  # or what is on top would appear on the node
            for path, actual in inside.items():
                yield mount | {"hostPath": str(actual), "containerPath": str(target / path)}
            return
        # whatever is mounted on top of a Bidirectional mount appears on the host too
        is_shared = mount.get("propagation") == "PROPAGATION_BIDIRECTIONAL"

        def part(source: Path, path: Path) -> JSONObject:
            return {**mount, "hostPath": str(source), "containerPath": str(target / path.relative_to(top))}

        for parent in self._parents:
            if not parent.is_relative_to(top):
                continue
            points = (standard for standard in self._kubelet_paths if standard.parent == parent)
            if is_shared or any(point.is_symlink() or not point.is_dir() for point in points):
                yield part(self._fill_view(parent), parent) | {"propagation": "PROPAGATION_PRIVATE"}
                if parent.is_dir():
                    yield part(parent, parent / HOST_MOUNT)
            elif parent == top:
                yield mount
        yield from (
            part(actual, standard) for standard, actual in self._kubelet_paths.items() if standard.is_relative_to(top)
        )

    def _view(self, parent: Path) -> Path:
        return _view_of(self.root, parent)

    def _fill_view(self, parent: Path) -> Path:
        view = self._view(parent)
        points = {path.name for path in (*self._kubelet_paths, *self._parents) if path.name and path.parent == parent}
        for name in (HOST_MOUNT, *points):
            (view / name).mkdir(parents=True, exist_ok=True)
        view.chmod(0o755)
        entries = {entry.name: entry for entry in parent.iterdir()} if parent.is_dir() else {}
        for name, entry in entries.items():
            with contextlib.suppress(FileExistsError, FileNotFoundError):  # shown already, or gone meanwhile
                (view / name).symlink_to(entry.readlink() if entry.is_symlink() else Path(HOST_MOUNT, name))
        for link in view.iterdir():
            with contextlib.suppress(FileNotFoundError):  # another pod's worker has removed it
                if link.name not in entries and link.is_symlink() and link.readlink() == Path(HOST_MOUNT, link.name):
                    link.unlink()
        return view


def written_views(root: Path) -> dict[Path, Path]:
    """Return the views in a node's directory in which pods have created something, by the host path that each shows.

    Those files are the host's for all that a pod knows, so they must outlive the node.
    """
    parents = {parent for standard in _STANDARD_PATHS for parent in standard.parents}
    written = {}
    for parent in sorted(parents):
        view = _view_of(root, parent)
        points = {parent / HOST_MOUNT, *parents, *_STANDARD_PATHS}
        if view.is_dir() and any(_is_from_pod(entry, parent / entry.name, points) for entry in view.iterdir()):
            written[parent] = view
    return written


def _is_from_pod(entry: Path, on_host: Path, mount_points: Collection[Path]) -> bool:
    """Whether an entry of a view is neither one of the node's links nor an empty mount point."""
    if entry.is_symlink():
        is_copy = on_host.is_symlink() and on_host.readlink() == entry.readlink()
        return not is_copy and entry.readlink() != Path(HOST_MOUNT, entry.name)
    return on_host not in mount_points or not entry.is_dir() or any(entry.iterdir())


def _view_of(root: Path, parent: Path) -> Path:
    return root / _VIEWS / ("-".join(parent.parts[1:]) or "root")


def _normal(path: Path | str) -> Path:
    return Path(posixpath.normpath("/" + os.fspath(path).lstrip("/")))
