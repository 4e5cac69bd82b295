"""Building AdmissionReview requests and validating the responses."""

from dataclasses import dataclass
from typing import Any, Final

import msgspec
import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.tolerance import decode_base64
from sextant._systems.kubernetes.apiserver.webhooks.calls import CallError

_KNOWN: Final = ("v1", "v1beta1")
_GROUP: Final = "admission.k8s.io"


@dataclass(frozen=True, slots=True)
class AdmissionResponse:
    """A webhook's AdmissionResponse. ``patch`` holds JSON patch operations."""

    is_allowed: bool
    patch: list[Any]
    warnings: tuple[str, ...]
    result: JSONObject
    annotations: dict[str, str]


class _Result(msgspec.Struct):
    code: int | None = None
    message: str | None = None
    reason: str | None = None
    details: JSONObject | None = None


class _Response(msgspec.Struct, rename="camel"):
    """The expected field types of an AdmissionResponse."""

    allowed: bool | None = None
    patch: str | None = None
    status: _Result | None = None
    warnings: list[str] | None = None
    audit_annotations: dict[str, str] | None = None


def ask(webhook: JSONObject, uid: str, request: JSONObject) -> JSONObject:
    """Wrap the AdmissionRequest document ``request`` in an AdmissionReview with the given ``uid``.

    Its version is the first of the webhook's ``admissionReviewVersions`` that this server supports.

    Raises:
        CallError: there is no such version.

    """
    version = next(
        (
            admission_review_version
            for admission_review_version in webhook.get("admissionReviewVersions") or []
            if admission_review_version in _KNOWN
        ),
        None,
    )
    if version is None:
        raise CallError("webhook does not accept known AdmissionReview versions (v1, v1beta1)")
    return {"kind": "AdmissionReview", "apiVersion": f"{_GROUP}/{version}", "request": {"uid": uid, **request}}


def read(review: JSONObject, asked: JSONObject, *, may_patch: bool) -> AdmissionResponse:
    """Parse and validate ``review``, a webhook's response to the AdmissionReview ``asked``.

    A patch is allowed only with ``may_patch``, that is, from a mutating webhook.

    Raises:
        CallError: the response violates the admission protocol.

    """
    response = review.get("response")
    if not isinstance(response, dict):
        raise CallError("webhook response was absent")
    try:
        msgspec.convert(response, _Response)
    except msgspec.ValidationError as error:
        raise CallError(str(error)) from error
    if asked["apiVersion"] == f"{_GROUP}/v1":
        _check(review, response, asked, may_patch=may_patch)
    return AdmissionResponse(
        is_allowed=response.get("allowed") is True,
        patch=_operations(response["patch"]) if may_patch and response.get("patch") else [],
        warnings=tuple(map(str, response.get("warnings") or ())),
        result=response.get("status") or {},
        annotations=response.get("auditAnnotations") or {},
    )


def _check(review: JSONObject, response: JSONObject, asked: JSONObject, *, may_patch: bool) -> None:
    uid = asked["request"]["uid"]
    if response.get("uid") != uid:
        raise CallError(f'expected response.uid="{uid}", got "{response.get("uid", "")}"')
    if (review.get("apiVersion"), review.get("kind")) != (asked["apiVersion"], "AdmissionReview"):
        found = f"{review.get('apiVersion', '')}, Kind={review.get('kind', '')}"
        raise CallError(f"expected webhook response of {asked['apiVersion']}, Kind=AdmissionReview, got {found}")
    has_patch, kind = bool(response.get("patch")), response.get("patchType")
    if not may_patch:
        if has_patch or kind is not None:
            name = "patch" if has_patch else "patchType"
            raise CallError(f"validating webhook may not return response.{name}")
    elif has_patch and kind is None:
        raise CallError("webhook returned response.patch but not response.patchType")
    elif kind is not None and not has_patch:
        raise CallError("webhook returned response.patchType but not response.patch")
    elif kind not in (None, "JSONPatch"):
        raise CallError(f'unsupported patch type "{kind}"')


def _operations(patch: Any) -> list[Any]:
    try:
        found = orjson.loads(decode_base64(patch))
    except ValueError as error:
        raise CallError(f"received undecodable patch in webhook response: {error}") from error
    if not isinstance(found, list):
        raise CallError("received undecodable patch in webhook response: it is no list of operations")
    return found


def denial(name: str, result: JSONObject) -> StatusError:
    """Return the error that the client gets when the webhook ``name`` denies its request.

    ``result`` is the Status in the webhook's response. Its code is clamped to the range 400 to 599.
    """
    said = result.get("message") or result.get("reason")
    denied = f'admission webhook "{name}" denied the request'
    found = status.failure(
        min(max(int(result.get("code") or 0), 400), 599),
        str(result.get("reason") or ""),
        f"{denied}: {said}" if said else f"{denied} without explanation",
    )
    if result.get("details"):
        found.status["details"] = result["details"]
    if not found.status.get("reason"):
        found.status.pop("reason", None)
    return found
