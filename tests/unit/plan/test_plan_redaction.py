"""Placeholders for the values of Secrets."""

import base64
import gzip

import orjson
import pytest

from sextant._tools.plan.redaction import Redactor

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


def b64(data):
    return base64.b64encode(data).decode()


@pytest.mark.parametrize("value", ["x", "pässword\n", '{"auths": {"r": {"auth": "dTpw"}}}'])
def test_equal_values_have_equal_placeholders_in_one_run(value):
    redactor, applied = Redactor(), {"kind": "Secret", "stringData": {"a": value}}
    stored = {
        "metadata": {"annotations": {LAST_APPLIED: orjson.dumps(applied).decode()}},
        "data": {"a": b64(value.encode()), "b": "eQ=="},
    }
    redacted, placeholder = redactor.secret(stored), redactor.secret(applied)["stringData"]["a"]
    assert b64(placeholder.encode()) == redacted["data"]["a"] != redacted["data"]["b"]
    assert placeholder.startswith("{") == value.startswith("{")
    assert orjson.loads(redacted["metadata"]["annotations"][LAST_APPLIED]) == redactor.secret(applied)
    assert redactor.secret(redacted) == Redactor().secret(redacted) == redacted != Redactor().secret(stored)


def test_invalid_values_stay_invalid_and_deletions_stay_deletions():
    data = Redactor().secret({"data": {"plain": "not base64", "number": 1234, "gone": None, "empty": ""}})["data"]
    assert data.pop("plain").startswith("redacted-")
    assert data == {"number": 0, "gone": None, "empty": ""}


@pytest.mark.parametrize(
    "manifest",
    [
        'kind: "Secret"\r\nstringData: {a: hunter2, a: hunter2}\r\n--- # next\r\nkind: Service',
        "kind: Secret\nstringData:\n  a: |\n    ---\n    hunter2\n",
        'kind: Secret\nstringData:\n  a: "x\n-----BEGIN KEY-----\nhunter2"\n',
        "kind: Secret\nstringData: {a: hunter2",
        "kind: SecretList\nitems: [{stringData: {a: hunter2}}]",
        "# kind: Secret\n# stringData: {a: hunter2}",
    ],
)
def test_secrets_in_a_release(manifest):
    redactor = Redactor()
    release = redactor.release(b64(gzip.compress(orjson.dumps({"info": {}, "manifest": manifest}))))
    assert b"hunter2" not in gzip.decompress(base64.b64decode(release))
    assert redactor.release(release) == release


def test_scrub_masks_values_without_keeping_them():
    redactor = Redactor()
    redactor.secret({"stringData": {"password": "open sesame\n", "user": "postgres", "tls": "true"}})
    redactor.allow(["postgres-0"])
    text = "postgres-0: true, 'open sesame' " + b64(b"open sesame\n")
    assert redactor.scrub(text) == "postgres-0: true, '(redacted)' (redacted)"
    assert "open ses" not in repr(vars(redactor))


def test_an_annotation_that_is_a_short_value_is_redacted():
    secret = {"metadata": {"annotations": {"copy": "pin", "team": "shipping"}}, "stringData": {"a": "pin"}}
    redacted = Redactor().secret(secret)
    assert redacted["metadata"]["annotations"] == {"copy": redacted["stringData"]["a"], "team": "shipping"}


@pytest.mark.parametrize(
    "copy",
    [
        {"data": {}, "password": "hunter2hunter2"},
        {"stringData": {"a": "pin"}, "type": "hunter2hunter2"},
        {"stringData": {"a": "pin"}},
        {"kind": "Secret", "password": "hunter2hunter2"},
    ],
)
def test_an_annotation_that_only_resembles_a_secret_keeps_no_value(copy):
    annotations = {"copy": orjson.dumps(copy).decode()}
    redacted = Redactor().secret({"metadata": {"annotations": annotations}, "stringData": {"a": "hunter2hunter2"}})
    assert "hunter2" not in str(redacted)
    assert "pin" not in str(redacted)
    assert Redactor().secret(redacted) == redacted
