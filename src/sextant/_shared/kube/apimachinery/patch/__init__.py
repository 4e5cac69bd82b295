"""The three patch formats: JSON patch (RFC 6902), merge patch (RFC 7386) and strategic merge patch.

Inputs are never modified, results share nothing with them, and nesting depth is limited. Upstream counterparts:
evanphx/json-patch and apimachinery's strategicpatch.
"""

from sextant._shared.kube.apimachinery.patch.errors import PatchError, PatchKind

__all__ = ["PatchError", "PatchKind"]
