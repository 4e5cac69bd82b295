"""Error responses for patches that cannot be applied, with the messages of Go's decoders and converters."""

from typing import Any

from sextant._shared.kube.apimachinery import field, status
from sextant._shared.kube.apimachinery.go_values import go_format
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._shared.kube.apimachinery.patch import PatchError, PatchKind
from sextant._shared.kube.apimachinery.schema.decoding import DecodeError

__all__ = ["conversion_text", "go_format", "invalid_result_error", "json_patch_error", "not_an_object"]

_KINDS = {"number": "int64", "object": "map", "array": "slice"}


def not_an_object(document: Any) -> status.StatusError:
    word = {list: "array", str: "string", bool: "bool"}.get(type(document), "number")
    return status.bad_request(
        f"error decoding patch: json: cannot unmarshal {word} into Go value of type map[string]interface {{}}"
    )


def json_patch_error(error: PatchError) -> status.StatusError:
    """Return upstream's generic error for a failed JSON patch, which gives no details."""
    if error.kind is PatchKind.FAILED:
        refusal = status.failure(422, "Invalid", "the server rejected our request due to an error in our request")
        refusal.status["details"] = {}
        return refusal
    if error.kind is PatchKind.TOO_LARGE:
        return status.request_entity_too_large(str(error))
    if error.kind is PatchKind.UNCLASSIFIED:
        return status.failure(500, "", str(error))
    return status.bad_request(str(error))


def invalid_result_error(shown: str, problem: str) -> status.StatusError:
    """Return the 422 error for a patched object that does not decode as its kind.

    ``problem`` is the decoder's message. ``shown`` is the value to quote: the patched object, or the patch itself for a
    strategic merge patch.
    """
    return status.invalid(GroupKind("", ""), "", [field.invalid("patch", shown, problem)])


def conversion_text(error: DecodeError) -> str:
    """Translate a JSON decoding ``error`` into the wording of upstream's unstructured converter."""
    got, expected = error.got.split(" ", 1)[0], error.expected
    kind = _KINDS.get(got, got)
    if error.detail:
        return error.detail
    if "." in error.got:
        return f"cannot convert float64 to {expected}"
    if expected.startswith("map["):
        return f"cannot restore map from {kind}"
    if expected.startswith("[]"):
        return f"cannot restore slice from {kind}"
    if expected == "struct" or "." in expected:
        return f"cannot restore struct from: {kind}"
    return (
        "cannot convert int64 to string"
        if (got, expected) == ("number", "string")
        else f"unrecognized type: {expected}"
    )
