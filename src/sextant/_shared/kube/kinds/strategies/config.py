"""Strategies of ConfigMap, Secret and ServiceAccount: keys, sizes, types, immutability."""

import base64
import binascii
from typing import TYPE_CHECKING

import orjson

from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.steps import count_step
from sextant._shared.kube.apimachinery.validation import config_map_key, invalid_each
from sextant._shared.kube.kinds.defaults.core import merge_string_data
from sextant._shared.kube.kinds.hostports import POLICY_NAME, POLICY_NAMESPACE, PortPolicy
from sextant._shared.kube.kinds.strategies.generic import METADATA, Strategy, unchanged
from sextant._shared.kube.kinds.strategies.trust import key_pair_problem
from sextant._shared.wire.egress import ALLOW_LIST_NAME, ALLOW_LIST_NAMESPACE, allow_list_warnings

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError

MAX_BYTES = 1024 * 1024
_FROZEN = "field is immutable when `immutable` is set"
_NOT_TEXT = "the policy is read only from data; convert the file to UTF-8"
_ROOT = "[]"  # how upstream prints the path of the object itself
_REDACTED = "<secret contents redacted>"
_ACCOUNT_ANNOTATION = "kubernetes.io/service-account.name"
# Secret types and the keys they cannot do without.
_NEEDED_KEYS = {
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/ssh-auth": ("ssh-privatekey",),
    "kubernetes.io/tls": ("tls.crt", "tls.key"),
}
_JSON_KEYS = frozenset({".dockercfg", ".dockerconfigjson"})
_MOUNTABLE_ANNOTATION = "kubernetes.io/enforce-mountable-secrets"


def _check_keys(obj: JSONObject, names: tuple[str, ...]) -> list[FieldError]:
    return [
        error
        for name in names
        for key in obj.get(name) or {}
        for error in invalid_each(Path(name).key(key), key, config_map_key(key))
    ]


def _check_frozen(new: JSONObject, old: JSONObject, names: tuple[str, ...]) -> list[FieldError]:
    if not old.get("immutable"):
        return []
    errors = [] if new.get("immutable") else [field.forbidden(Path("immutable"), _FROZEN)]
    return errors + [field.forbidden(Path(e.field), _FROZEN) for e in unchanged(new, old, names)]


def _decoded_length(text: str) -> int:
    count_step()
    return len(text) * 3 // 4 - text.count("=", -2)


def _is_port_policy(obj: JSONObject) -> bool:
    return (meta.namespace(obj), meta.name(obj)) == (POLICY_NAMESPACE, POLICY_NAME)


def _check_new_policy_keys(new: JSONObject, old: JSONObject) -> list[FieldError]:
    """Refuse unknown keys in the port policy. One that an earlier release has stored does not block updates."""
    if not _is_port_policy(new):
        return []
    known = PortPolicy.known_keys()
    accepted = {*known, *(old.get("data") or ())}
    unknown = [key for key in new.get("data") or {} if key not in accepted]
    return [field.not_supported(Path("data").key(key), key, known) for key in unknown]


class ConfigMapStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        return self._check_content(obj) + _check_new_policy_keys(obj, {})

    def _check_content(self, obj: JSONObject) -> list[FieldError]:
        errors = _check_keys(obj, ("data", "binaryData"))
        text = "duplicate of key present in binaryData"
        binary = obj.get("binaryData") or {}
        errors += [field.invalid(Path("data").key(key), key, text) for key in obj.get("data") or {} if key in binary]
        if _is_port_policy(obj):  # ignoring a limit would let every namespace publish
            errors += [field.forbidden(Path("binaryData").key(key), _NOT_TEXT) for key in binary]
        size = len("".join((obj.get("data") or {}).values()).encode())
        size += sum(_decoded_length(value) for value in binary.values())
        return [*errors, field.too_long(_ROOT, "", MAX_BYTES)] if size > MAX_BYTES else errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        frozen = _check_frozen(new, old, ("data", "binaryData"))
        return frozen + self._check_content(new) + _check_new_policy_keys(new, old)

    def warnings(self, obj: JSONObject) -> list[str]:
        if _is_port_policy(obj):
            return list(PortPolicy.parse(obj.get("data") or {}).warnings)
        if (meta.namespace(obj), meta.name(obj)) == (ALLOW_LIST_NAMESPACE, ALLOW_LIST_NAME):
            binary = [f"binaryData[{key}]: ignored: {_NOT_TEXT}" for key in obj.get("binaryData") or {}]
            return allow_list_warnings(obj.get("data") or {}) + binary
        return []


class SecretStrategy(Strategy):
    immutable_fields = ("type",)
    selectable_paths = ("type",)

    def prepare_create(self, obj: JSONObject) -> None:
        merge_string_data(obj)

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_update(new, old)
        merge_string_data(new)
        if not new.get("type") or (new["type"] == "Opaque" and not old.get("type")):
            new["type"] = old.get("type") or "Opaque"

    def check(self, obj: JSONObject) -> list[FieldError]:
        data = obj.get("data") or {}
        errors = _check_keys(obj, ("data",))
        if sum(_decoded_length(value) for value in data.values()) > MAX_BYTES:
            errors.append(field.too_long("data", "", MAX_BYTES))
        return errors + _check_secret_type(obj, data)

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return _check_frozen(new, old, ("data",)) + self.check(new)

    def warnings(self, obj: JSONObject) -> list[str]:
        """Warn of a TLS Secret whose certificate and key are not a usable pair."""
        if obj.get("type") != "kubernetes.io/tls":
            return []
        certificate, key = (
            base64.b64decode((obj.get("data") or {}).get(name) or "") for name in ("tls.crt", "tls.key")
        )
        return [problem] if (problem := key_pair_problem(certificate, key)) else []


def _check_secret_type(obj: JSONObject, data: dict[str, str]) -> list[FieldError]:
    kind, path = obj.get("type") or "", Path("data")
    errors = [field.required(path.key(key), "") for key in _NEEDED_KEYS.get(kind, ()) if key not in data]
    if kind == "kubernetes.io/ssh-auth" and data.get("ssh-privatekey") == "":
        errors.append(field.required(path.key("ssh-privatekey")))
    wrong = [key for key in _NEEDED_KEYS.get(kind, ()) if key in _JSON_KEYS and key in data and not _is_json(data[key])]
    errors += [field.invalid(path.key(key), _REDACTED, "invalid character in secret contents") for key in wrong]
    if kind == "kubernetes.io/service-account-token" and not meta.annotations(obj).get(_ACCOUNT_ANNOTATION):
        errors.append(field.required(METADATA.child("annotations").key(_ACCOUNT_ANNOTATION), ""))
    if kind == "kubernetes.io/basic-auth" and not {"username", "password"} & set(data):
        errors += [field.required(path.key("username"), ""), field.required(path.key("password"), "")]
    return errors


def _is_json(encoded: str) -> bool:
    try:
        return isinstance(orjson.loads(base64.b64decode(encoded, validate=True)), dict | None)
    except binascii.Error, orjson.JSONDecodeError:
        return False


class ServiceAccountStrategy(Strategy):
    """Strategy of ServiceAccount. Its references to Secrets may be dangling, and keep only the name."""

    def prepare_create(self, obj: JSONObject) -> None:
        if secrets := obj.get("secrets"):
            obj["secrets"] = [{"name": secret["name"]} if secret.get("name") else {} for secret in secrets]

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:  # noqa: ARG002 - the base's
        self.prepare_create(new)

    def warnings(self, obj: JSONObject) -> list[str]:
        return self.warnings_on_update(obj, {})

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        if _MOUNTABLE_ANNOTATION not in meta.annotations(new) or _MOUNTABLE_ANNOTATION in meta.annotations(old):
            return []
        advice = "prefer separate namespaces to isolate access to mounted secrets"
        return [f"metadata.annotations[{_MOUNTABLE_ANNOTATION}]: deprecated in v1.32+; {advice}"]


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("", "ConfigMap"): ConfigMapStrategy,
    ("", "Secret"): SecretStrategy,
    ("", "ServiceAccount"): ServiceAccountStrategy,
}
