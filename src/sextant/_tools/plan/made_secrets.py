"""The Secrets that operators make from custom resources, as far as these say which."""

from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef

_VAULT_KINDS = ("VaultStaticSecret", "VaultDynamicSecret", "VaultPKISecret")


class MadeSecret(NamedTuple):
    """A Secret, and the keys that it surely has. It may have more."""

    ref: ObjectRef
    keys: frozenset[str]


def made_secret(obj: JSONObject) -> MadeSecret | None:
    """Return the Secret of a SealedSecret, an ExternalSecret, a Certificate or Vault's kinds, valid or not."""
    ref = ObjectRef.of(obj)
    spec = _mapping(obj, "spec")
    name: object = ref.name
    if (ref.group, ref.kind) == ("bitnami.com", "SealedSecret"):
        keys = {*_mapping(spec, "encryptedData"), *_mapping(_mapping(spec, "template"), "data")}
    elif (ref.group, ref.kind) == ("external-secrets.io", "ExternalSecret"):
        target = _mapping(spec, "target")
        if target.get("creationPolicy") in ("Merge", "None") or target.get("manifest"):
            return None
        name = target.get("name") or name
        keys = _external_keys(spec, _mapping(target, "template"))
    elif (ref.group, ref.kind) == ("cert-manager.io", "Certificate"):
        name = spec.get("secretName")
        keys = {"tls.crt", "tls.key"}
    elif ref.group == "secrets.hashicorp.com" and ref.kind in _VAULT_KINDS:
        destination = _mapping(spec, "destination")
        name = destination.get("name") if destination.get("create") is True else None
        keys = set(_mapping(_mapping(destination, "transformation"), "templates"))
    else:
        return None
    return (
        MadeSecret(ObjectRef("Secret", meta.namespace(obj), name), frozenset(keys)) if isinstance(name, str) else None
    )


def _external_keys(spec: JSONObject, template: JSONObject) -> set[str]:
    """Return the keys of the Secret that an ExternalSecret makes.

    A template with contents replaces the fetched keys, unless it is merged with them.
    """
    keys = set(_mapping(template, "data"))
    is_replaced = (keys or template.get("templateFrom")) and template.get("mergePolicy") != "Merge"
    if not is_replaced and isinstance(entries := spec.get("data"), list):
        keys.update(str(entry["secretKey"]) for entry in entries if isinstance(entry, dict) and "secretKey" in entry)
    return keys


def _mapping(parent: JSONObject, field: str) -> JSONObject:
    return value if isinstance(value := parent.get(field), dict) else {}
