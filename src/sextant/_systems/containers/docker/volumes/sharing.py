"""What a container shares with the machine and with other containers, from which a rootless node chooses its user."""

import os
import shlex
from dataclasses import replace
from pathlib import Path

from sextant._shared.kube.kinds import compose_labels as compose
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.oci.process import user_of
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.volumes.catalog import Catalog
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.keep_id.ids import KeptUser
from sextant._systems.containers.runtime.pods.kept_user_choice import FolderUser, Share, Shares, folder_to_reclaim
from sextant._systems.containers.runtime.pods.owners import holds_files


def shares_of(container: Container, store: ContainerStore, catalog: Catalog, *, can_wait: bool) -> Shares:
    """Return the shares of a container whose mounts are ready. This blocks."""
    names = _volume_names(container)
    volumes = [
        Share(catalog.directory(catalog.get(entry["Name"])), entry["RW"])
        for entry in container.mounts
        if entry.get("Name") in names and not catalog.get(entry["Name"]).is_bind
    ]
    given_files = store.directory(container) / "given"
    own_files = [given_files] if given_files.is_dir() else []
    return replace(_folder_shares(container, store), volumes=volumes, own_files=own_files, can_wait=can_wait)


def owner_warnings(container: Container, store: ContainerStore, rootfs: Path) -> list[str]:
    """Return a warning if a container's user cannot be kept because of its earlier files in a folder. This blocks."""
    if not (container.config["User"] and container.mounts):
        return []
    try:
        user = user_of(rootfs, container.config["User"], ())
    except InvalidArgumentError:  # its start will name the unknown user
        return []
    folder = folder_to_reclaim(KeptUser(user["uid"], user["gid"]), _folder_shares(container, store), rootfs)
    if folder is None:
        return []
    problem = f"user {user['uid']} has files in {folder} under a subordinate id, so it gets no access to yours"
    return [f"{problem}. Stop the container and run: sextant reclaim {shlex.quote(str(folder))}"]


def _folder_shares(container: Container, store: ContainerStore) -> Shares:
    """Return the part of a container's shares that concerns the machine's folders."""
    project, names = container.labels.get(compose.PROJECT), _volume_names(container)
    sharers = [one for one in store.all() if project and one.labels.get(compose.PROJECT) == project]
    sharers = [one for one in sharers if one.config["User"] and names & _volume_names(one)]
    return Shares(
        folders=_folders(container),
        folder_users=sorted(FolderUser(one.config["User"], _folders(one)) for one in sharers),
        other_folders={folder.path for other in store.all() if other is not container for folder in _folders(other)},
    )


def _volume_names(container: Container) -> set[str]:
    entries = (entry for entry in container.mounts if entry["Destination"] not in container.resolved_sources)
    return {entry["Name"] for entry in entries if entry["Type"] == "volume"}


def _folders(container: Container) -> list[Share]:
    """Return a container's files and folders of the machine. One that is missing becomes a folder at its start."""
    sources = ((container.resolved_sources.get(entry["Destination"]), entry["RW"]) for entry in container.mounts)
    shares = (Share(Path(source), is_writable) for source, is_writable in sources if source)
    return [share for share in shares if holds_files(share.path) or not os.path.lexists(share.path)]
