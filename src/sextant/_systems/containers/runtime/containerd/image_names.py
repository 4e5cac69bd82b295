"""The names under which a transfer stores an image, from the ``extraReferences`` of its destination."""

from collections.abc import Iterator, Sequence

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.images.oci.manifest import Descriptor


def extra_names(references: Sequence[JSONMapping], target: Descriptor) -> Iterator[str]:
    """Yield the names for what was pulled or tagged, or for an archive's index."""
    for reference in references:
        if reference["addDigest"]:
            yield f"{reference['name']}@{target.digest}"
        elif not reference["isPrefix"]:
            yield reference["name"]


def imported_names(references: Sequence[JSONMapping], entry: Descriptor) -> Iterator[str]:
    """Yield the names for an entry of an archive's index, whose annotations may propose one."""
    for reference in references:
        if not reference["isPrefix"] or not reference["name"]:
            continue
        if name := _annotated_name(reference, entry):
            yield name
        if reference["addDigest"] and not (name and reference["skipNamedDigest"]):
            yield f"{reference['name']}@{entry.digest}"


def _annotated_name(reference: JSONMapping, entry: Descriptor) -> str:
    """A bare tag is put behind the prefix. A whole name must begin with it, unless it may overwrite any image."""
    prefix = reference["name"]
    whole = entry.annotations.get("io.containerd.image.name", "")
    name = whole or entry.annotations.get("org.opencontainers.image.ref.name", "")
    if set(name).isdisjoint("/:@"):
        return f"{prefix}:{name}" if name and not whole else ""
    has_prefix = name == prefix or name.startswith((f"{prefix}/", f"{prefix}:", f"{prefix}@"))
    return name if has_prefix or reference["allowOverwrite"] else ""
