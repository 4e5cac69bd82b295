"""Field errors and Status objects: the texts that clients and people know."""

import pytest

from sextant._shared.kube.apimachinery import field, status
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.gvk import GroupKind, GroupResource

DEPLOYMENTS = GroupResource("apps", "deployments")
PODS = GroupResource("", "pods")


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (field.required("spec.x", "must be set"), "spec.x: Required value: must be set"),
        (field.required("spec.x"), "spec.x: Required value"),
        (field.invalid("spec.n", -1, "must be positive"), "spec.n: Invalid value: -1: must be positive"),
        (field.invalid("spec.s", 'a"b\n', "no"), 'spec.s: Invalid value: "a\\"b\\n": no'),
        (field.invalid("spec.b", True, "no"), "spec.b: Invalid value: true: no"),
        (field.invalid("spec.o", {"b": 1, "a": [None]}, "no"), 'spec.o: Invalid value: {"a":[null],"b":1}: no'),
        (field.not_supported("t", "x", ["a", "b"]), 't: Unsupported value: "x": supported values: "a", "b"'),
        (field.forbidden("p", "may not be set"), "p: Forbidden: may not be set"),
        (field.duplicate("l[1]", "x"), 'l[1]: Duplicate value: "x"'),
        (field.not_found("r", "x"), 'r: Not found: "x"'),
        (field.too_long("s", "xx", 1), "s: Too long: may not be more than 1 byte"),
        (field.too_many("l", 3, 2), "l: Too many: 3: must have at most 2 items"),
        (field.too_many("l", -1, 1), "l: Too many: must have at most 1 item"),
        (field.immutable("spec.sel", "y"), 'spec.sel: Invalid value: "y": field is immutable'),
        (field.internal("x", "boom"), "x: Internal error: boom"),
    ],
)
def test_field_errors_read_as_upstream(error, text):
    assert str(error) == text


def test_paths_compose():
    path = Path("spec").child("ports").index(0).child("name").key("a.b/c")
    assert str(path) == "spec.ports[0].name[a.b/c]"
    assert str(Path()) == "<nil>"
    assert Path("a", "b") == Path("a").child("b")


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0.5, "0.5"),
        (1e6, "1e+06"),
        (123456789.0, "1.23456789e+08"),
        (100000.0, "100000"),
        (1.5e-7, "1.5e-07"),
        (-2.0, "-2"),
    ],
)
def test_floats_are_printed_as_go_prints_them(value, text):
    assert field.format_float(value) == text


@pytest.mark.parametrize(
    ("error", "code", "reason", "message"),
    [
        (status.not_found(DEPLOYMENTS, "x"), 404, "NotFound", 'deployments.apps "x" not found'),
        (status.already_exists(PODS, "x"), 409, "AlreadyExists", 'pods "x" already exists'),
        (
            status.conflict(PODS, "x", "the object has been modified"),
            409,
            "Conflict",
            'Operation cannot be fulfilled on pods "x": the object has been modified',
        ),
        (status.bad_request("no"), 400, "BadRequest", "no"),
        (status.unauthorized(), 401, "Unauthorized", "not authorized"),
        (status.forbidden(PODS, "x", "no"), 403, "Forbidden", 'pods "x" is forbidden: no'),
        (status.forbidden(PODS, "", "no"), 403, "Forbidden", "pods is forbidden: no"),
        (status.forbidden(GroupResource("", ""), "", "no"), 403, "Forbidden", "forbidden: no"),
        (status.gone_expired("too old"), 410, "Expired", "too old"),
        (
            status.too_large_resource_version(9, 5),
            504,
            "Timeout",
            "Timeout: Too large resource version: 9, current: 5",
        ),
        (
            status.method_not_supported(PODS, "delete"),
            405,
            "MethodNotAllowed",
            'delete is not supported on resources of kind "pods"',
        ),
        (
            status.request_entity_too_large("limit is 3145728"),
            413,
            "RequestEntityTooLarge",
            "Request entity too large: limit is 3145728",
        ),
        (
            status.unsupported_media_type(accepted=["application/json"]),
            415,
            "UnsupportedMediaType",
            "the body of the request was in an unknown format - accepted media types include: application/json",
        ),
        (
            status.not_acceptable(accepted=["application/json"]),
            406,
            "NotAcceptable",
            "only the following media types are accepted: application/json",
        ),
        (status.too_many_requests("busy", 3), 429, "TooManyRequests", "busy"),
        (status.internal("x"), 500, "InternalError", "Internal error occurred: x"),
        (status.service_unavailable("x"), 503, "ServiceUnavailable", "x"),
    ],
)
def test_status_errors_read_as_upstream(error, code, reason, message):
    assert (error.code, error.reason, str(error)) == (code, reason, message)
    assert error.status["kind"] == "Status"
    assert error.status["status"] == "Failure"


def test_invalid_has_a_cause_per_error_and_each_text_once():
    errors = [field.required("spec.a"), field.invalid("spec.b", 1, "no"), field.required("spec.a")]
    error = status.invalid(GroupKind("apps", "Deployment"), "web", errors)
    text = 'Deployment.apps "web" is invalid: [spec.a: Required value, spec.b: Invalid value: 1: no]'
    assert str(error) == text
    assert len(error.details["causes"]) == 3
    assert error.details["causes"][1] == {
        "reason": "FieldValueInvalid",
        "message": "Invalid value: 1: no",
        "field": "spec.b",
    }


def test_retry_times_and_causes_travel_in_details():
    assert status.too_many_requests("busy", 3).retry_after_seconds == 3
    causes = status.too_large_resource_version(9, 5).details["causes"]
    assert causes == [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]


def test_only_the_expected_api_errors_are_suppressed():
    error = status.failure(403, "Forbidden", "no", {"causes": [{"reason": "NamespaceTerminating"}]})
    for expected in (403, "Forbidden", "NamespaceTerminating"):
        with status.suppress_status(404, expected):
            raise error
    for unexpected in (error, KeyError(404)):
        with pytest.raises(type(unexpected)), status.suppress_status(404, "Conflict"):
            raise unexpected
