"""Finds ``buildkitd`` and ``buildctl``: on the PATH, or else in a pinned release of BuildKit's image."""

import asyncio
import os
import re
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.programs import find_program, output_of
from sextant._shared.images.oci.manifest import chain_ids
from sextant._shared.images.oci.reference import DEFAULT_HOST
from sextant._shared.images.remote.access import user_access
from sextant._shared.images.remote.auth import Credentials
from sextant._systems.containers.docker.buildkit import REPOSITORY
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import UnsupportedError
from sextant._systems.containers.runtime.image.store import Image

if TYPE_CHECKING:
    from sextant._systems.containers.runtime.image.transfer import Transfer

RELEASE = "v0.35.1"
DIGEST = "sha256:baf6138eb8c37644800c7c913fba051e840ebb9ba13eaf92d92ef9a1712d0b4c"
"""That of the release's index, which ``docker buildx imagetools inspect`` prints. A tag could be moved."""
IMAGE = f"{REPOSITORY}:{RELEASE}"
_OLDEST = (0, 31, 2)
"""In older releases, a Dockerfile or its front end can reach the machine's files, or leave the steps' sandbox.

The features alone would need 0.27, in which an image policy's session can first pin a tag to a digest.
"""
_NAMES = ("buildkitd", "buildctl")
_VERSION = re.compile(r" v?((\d+)\.(\d+)\.(\d+)\S*)")
_RESOLVE_SECONDS = 15.0
_DOWNLOAD_SECONDS = 1800.0
_RETRY_SECONDS = 600.0
_REMEDY = (
    "Put buildkitd and buildctl on the cluster's PATH, or get the image with 'docker pull' or 'docker load'. "
    "To build with buildah instead, set DOCKER_BUILDKIT=0"
)


class NoBuildKitError(UnsupportedError):
    """BuildKit is turned off, or cannot be had."""


class Installation(NamedTuple):
    """The paths of BuildKit's daemon and client, and their version."""

    daemon: str
    client: str
    version: str


def state_directory(daemon: Daemon) -> Path:
    return daemon.directory / "buildkit-v1"


class Programs:
    """The search for BuildKit's programs."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._folder = state_directory(daemon) / "programs" / RELEASE
        self._versions: dict[tuple[str, int], str] = {}
        """What ``buildkitd --version`` has printed, by the program's path and time of change."""
        self._pull_failure = ""
        self._failed_login = Credentials()
        self._next_pull = 0.0

    @property
    def may_pull(self) -> bool:
        """Whether BuildKit is turned on, and no pull of its image has failed."""
        return os.environ.get("SEXTANT_BUILDER", "") in ("", "buildkit") and not self._pull_failure

    async def is_at_hand(self) -> bool:
        """Whether BuildKit can be had without a pull."""
        try:
            await self.probe()
        except NoBuildKitError:
            return False
        return True

    async def has_cache(self) -> bool:
        """Whether BuildKit has ever run here, and can run again to measure or prune what it has stored."""
        return (state_directory(self._daemon) / "root").exists() and await self.is_at_hand()

    async def probe(self) -> Installation:
        """Return what ``obtain`` would, if that needs no pull. The programs may not be extracted yet.

        Raises:
            NoBuildKitError: BuildKit is turned off, or is not on this machine.

        """
        _require_turned_on()
        found = await self._on_path()
        if isinstance(found, Installation):
            return found
        if self._folder.exists() or self._local_image():
            return self._extracted()
        outlook = self._pull_failure or f"the first build pulls it in the image {IMAGE}"
        raise NoBuildKitError(f"{found}, and {outlook}")

    async def obtain(self) -> Installation:
        """Return the programs, from the image if need be. Only one task at a time may call this.

        Raises:
            NoBuildKitError: BuildKit is turned off, or the image cannot be had.

        """
        _require_turned_on()
        found = await self._on_path()
        if isinstance(found, Installation):
            return found
        if not self._folder.exists():
            try:
                await self._install()
            except NoBuildKitError as error:
                raise NoBuildKitError(f"BuildKit is not available: {found}, and {error}. {_REMEDY}") from error
        return self._extracted()

    def _extracted(self) -> Installation:
        return Installation(str(self._folder / "buildkitd"), str(self._folder / "buildctl"), RELEASE)

    async def _on_path(self) -> Installation | str:
        """Return the programs on the PATH, or why there are none that will do."""
        daemon, client = map(find_program, _NAMES)
        if not daemon or not client:
            return f"{'buildctl' if daemon else 'buildkitd'} is not on the cluster's PATH"
        key = (daemon, Path(daemon).stat().st_mtime_ns)  # noqa: ASYNC240 - one call, on a local disk
        if key not in self._versions:
            try:
                self._versions[key] = (await output_of(daemon, "--version")).decode(errors="replace")
            except SextantError as error:
                return f"{daemon} does not run: {one_sentence(error)}"
        version = _VERSION.search(self._versions[key])
        if version is None or tuple(map(int, version.group(2, 3, 4))) < _OLDEST:
            return f"{daemon} is not of version {'.'.join(map(str, _OLDEST))} or later"
        return Installation(daemon, client, f"v{version[1]}")

    async def _install(self) -> None:
        """Copy the programs out of the image. An image that was pulled only for this does not stay."""
        images = self._daemon.metadata.images
        known = {image.id for image in images.all()}
        image = self._local_image() or await self._pull()
        async with images.lease():
            await images.unpack(image)
            sources = [self._file_in(image, f"usr/bin/{name}") for name in _NAMES]
            await asyncio.to_thread(_copy_programs, sources, self._folder)
        if image.id not in known and not images.is_claimed(image) and images.find(image.id):
            images.remove(image)
            await images.collect_in_thread()

    def _local_image(self) -> Image | None:
        """Return the node's image with the pinned digest, or else one that the user has loaded under the tag."""
        images = self._daemon.metadata.images
        if pinned := images.find(f"{REPOSITORY}@{DIGEST}"):
            return pinned
        tagged = images.find(IMAGE)
        if tagged and any(name.startswith(f"{DEFAULT_HOST}/{REPOSITORY}@") for name in tagged.digests):
            return None  # a registry has given another image for the tag
        return tagged

    async def _pull(self) -> Image:
        clock = self._daemon.clock
        login = await _users_login()
        if self._pull_failure and clock.monotonic() < self._next_pull and login == self._failed_login:
            raise NoBuildKitError(self._pull_failure)
        transfer: Transfer = self._daemon.plugin("transfer")
        name = f"{IMAGE}@{DIGEST}"
        try:
            async with timeout(clock, _RESOLVE_SECONDS) as limit:
                download_end = asyncio.get_running_loop().time() + _DOWNLOAD_SECONDS
                image = await transfer.pull(name, login.to_cri(), lambda *_: limit.reschedule(download_end))
        except (SextantError, OSError) as error:
            cause = "its registry has not answered in time" if isinstance(error, TimeoutError) else one_sentence(error)
            self._pull_failure = f"the image {name} could not be pulled: {cause}"
            self._failed_login = login
            self._next_pull = clock.monotonic() + _RETRY_SECONDS
            raise NoBuildKitError(self._pull_failure) from error
        self._pull_failure = ""
        return image

    def _file_in(self, image: Image, name: str) -> Path:
        """Return a regular file of an unpacked image, from the highest layer that has it."""
        metadata = self._daemon.metadata
        for chain in reversed(chain_ids(metadata.images.config(image).diff_ids)):
            snapshot = metadata.snapshotter.get(chain)
            assert snapshot is not None
            path = metadata.snapshotter.files(snapshot).resolve() / name
            if path.is_file() and path.resolve() == path:  # a link would lead to a file of the machine
                return path
        raise NoBuildKitError(f"the image {IMAGE} has no file /{name}")


async def _users_login() -> Credentials:
    """Return the login at Docker Hub of the user who runs the cluster. buildx sends none when it connects."""
    try:
        access = await asyncio.to_thread(user_access)
        return await access.login(DEFAULT_HOST, REPOSITORY)
    except SextantError as error:
        raise NoBuildKitError(f"the login for the image {IMAGE} cannot be read: {one_sentence(error)}") from error


def _require_turned_on() -> None:
    chosen = os.environ.get("SEXTANT_BUILDER", "")
    if chosen not in ("", "buildkit"):
        raise NoBuildKitError(
            f"BuildKit is turned off, as the cluster was started with SEXTANT_BUILDER={chosen}: "
            "start it without that variable, or set DOCKER_BUILDKIT=0"
        )


def _copy_programs(sources: list[Path], folder: Path) -> None:
    """Make ``folder`` appear with all the programs at once, in place of those of other releases."""
    remove_tree(folder.parent, ignore_errors=True)
    staged = folder.with_name("staged")
    staged.mkdir(parents=True, exist_ok=True)
    for source in sources:
        with source.open("rb") as original, (staged / source.name).open("wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fchmod(copy.fileno(), 0o755)
            os.fsync(copy.fileno())
    fsync_dir(staged)
    staged.rename(folder)
