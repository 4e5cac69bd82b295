"""Who may use an Ingress: the users of its basic authentication, and why it may have to refuse everybody."""

import hmac
import re
import secrets
from collections.abc import Mapping
from typing import Final, NamedTuple

from sextant._shared.wire.http.htpasswd import read_entries
from sextant._systems.mesh.model.auth_targets import auth_target
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import rule_hosts, served_ingresses
from sextant._systems.mesh.model.ingress_annotations import BasicAuth, annotations_of
from sextant._systems.mesh.model.push_context import World

SUPPORTED_HASHES: Final = "bcrypt up to cost 14, apr1, SHA or SSHA"
_HASH: Final = re.compile(
    r"\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}|\$apr1\$[!-#%-~]{0,8}\$[./A-Za-z0-9]{22}"
    r"|\{S?SHA\}([+/A-Za-z0-9]{4}){6,}[+/A-Za-z0-9]{2}[+/A-Za-z0-9=]{2}"
)
"""The cost is limited because all Ingresses share the threads that verify passwords."""
_VERSION_KEY: Final = secrets.token_bytes()


class PasswordFile(NamedTuple):
    """The password hashes of a Secret by user name, and the users whose hash is not supported."""

    hashes: Mapping[str, str]
    unsupported: tuple[str, ...]
    uid: str


@derived
def password_file(world: World, namespace: str, auth: BasicAuth) -> PasswordFile | None:
    """Read the Secret of an Ingress's basic authentication; None if it does not exist."""
    if (secret := world.get("Secret", namespace, auth.secret)) is None:
        return None
    text = "\n".join(map(":".join, secret.spec.items())) if auth.is_map else secret.spec.get("auth", "")
    entries = read_entries(text.removeprefix("\ufeff").splitlines())
    hashes = {user: entry.partition(":")[0] for user, entry in entries.items()}  # a comment may follow
    supported = {user: hashed for user, hashed in hashes.items() if _HASH.fullmatch(hashed)}
    return PasswordFile(supported, tuple(sorted(hashes.keys() - supported.keys())), secret.uid)


@derived
def passwords_version(world: World, namespace: str, auth: BasicAuth) -> str:
    """Return a text that changes with the passwords. Its key is this process's, so it is of no use to guess them."""
    return hmac.digest(_VERSION_KEY, repr(password_file(world, namespace, auth)).encode(), "sha256").hex()


def closures(world: World, ingress: Config, host: str) -> list[str]:
    """Return the reasons for which an Ingress's routes for ``host`` fail closed; none if they are served."""
    annotations = annotations_of(world, ingress)
    reasons = list(annotations.unenforced)
    if auth := annotations.basic_auth:
        if (passwords := password_file(world, ingress.namespace, auth)) is None:
            reasons.append(f"its auth-secret {auth.secret} does not exist")
        elif not passwords.hashes:
            expected = "key with a password hash" if auth.is_map else "line USER:HASH under the key 'auth'"
            reasons.append(f"its auth-secret {auth.secret} has no {expected} ({SUPPORTED_HASHES})")
    external = annotations.external_auth
    if external and (problem := auth_target(world, ingress.namespace, external, host).problem):
        reasons.append(f"its auth-url cannot be asked: {problem}")
    if not reasons and (sibling := _closed_hosts(world, ingress.namespace).get(host)):
        reasons.append(f"Ingress {sibling} restricts access to all of {host} in a way that is not supported")
    return reasons


@derived
def _closed_hosts(world: World, namespace: str) -> Mapping[str, str]:
    """Map each host that is closed for a namespace's Ingresses to the one whose annotation closes it."""
    return {
        host: ingress.name
        for ingress in served_ingresses(world, namespace)
        if annotations_of(world, ingress).closes_hosts
        for host in rule_hosts(ingress)
    }
