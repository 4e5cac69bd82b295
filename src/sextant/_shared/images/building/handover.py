"""Keeps a source's image while only its builder changes, as a new image would replace the containers that run it.

buildah and BuildKit give the same files, but never the same image ID. So the build cache notes each source's last
image, and whether BuildKit has made it and from which inputs. buildah's own cache knows the inputs of buildah's images,
also of those from releases that kept no notes.
"""

import hashlib
from collections.abc import Mapping

from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.request import Request
from sextant._shared.images.local import LocalImage


class Handover:
    """The notes on one source. ``state`` changes with any file that its build can read, or is empty for no notes."""

    def __init__(self, request: Request, bases: Mapping[str, LocalImage], cache: BuildCache, state: str) -> None:
        dockerfile = request.dockerfile
        self._cache = cache
        self._has_state = bool(state)
        identity = ascii([request.context, dockerfile.path, dockerfile.target, sorted(dockerfile.build_args.items())])
        inputs = [dockerfile.text, dockerfile.contexts, cache.builder_options, state]
        inputs += [image.top.digest for image in bases.values()]
        self._last_key = f"built {identity}"
        self._buildkit_key = f"buildkit {identity}"
        self._inputs_key = f"buildkit {identity} {hashlib.sha256(ascii(inputs).encode()).hexdigest()}"

    @property
    def may_be_buildahs(self) -> bool:
        """Whether the last image is not known to be BuildKit's."""
        return not self._last_if_under(self._buildkit_key)

    def unchanged_of_buildkit(self) -> LocalImage | None:
        """Return the last image if BuildKit has made it from the present inputs."""
        return self._last_if_under(self._inputs_key)

    def note(self, image: LocalImage, *, is_buildkits: bool) -> None:
        if not self._has_state:
            return
        for key in (self._last_key, self._buildkit_key, self._inputs_key) if is_buildkits else (self._last_key,):
            self._cache.remember_image(key, image)

    def _last_if_under(self, key: str) -> LocalImage | None:
        last, other = self._cache.image(self._last_key), self._cache.image(key)
        return last if last and other and last.top == other.top else None
