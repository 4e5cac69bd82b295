"""Translates RequestAuthentication to Envoy's JWT filter.

A token that is present must be valid, and its claims become filter metadata.
"""

import base64
import re
from collections.abc import Sequence
from hashlib import sha256
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate.envoy import extension
from sextant._systems.mesh.generate.schema import (
    Extension,
    JwtAuthentication,
    JwtProvider,
    JwtRequirement,
    MetadataMatcher,
    RequirementRule,
    StringMatcher,
    ValueMatcher,
)
from sextant._systems.mesh.model.kinds import KEY_SET
from sextant._systems.mesh.model.policies import applying_to
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import Workload

DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
_POINT: Final = base64.urlsafe_b64encode(sha256(b"no key set").digest()).decode().rstrip("=")
NOBODYS_KEY: Final = f'{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{_POINT}"}}]}}'
"""A placeholder JWKS that accepts no token, used until the real one is fetched.

Its public key is derived from a hash, so no private key exists.
"""


def key_set_uri(rule: JSONMapping) -> str:
    """Return the URI of a JWT rule's JWKS, or "" if the keys are inline."""
    discovered = rule.get("issuer", "").rstrip("/") + DISCOVERY_PATH
    return "" if rule.get("jwks") else rule.get("jwksUri") or rule.get("jwks_uri") or discovered


def claim_path(text: str) -> list[str]:
    """Parse a claim path, written ``[a][b]`` or ``.a.b``."""
    return re.findall(r"\[([^]]+)\]", text) if text.startswith("[") else text[1:].split(".")


def claim_matcher(path: Sequence[str], wanted: StringMatcher) -> MetadataMatcher:
    """Return an Envoy matcher for the JWT claim at ``path``.

    The claim must be a string that satisfies the string matcher ``wanted``, or a list that contains one.
    """
    value: ValueMatcher = {"string_match": wanted}
    return {
        "filter": "envoy.filters.http.jwt_authn",
        "path": [{"key": key} for key in ("payload", *path)],
        "value": {"or_match": {"value_matchers": [value, {"list_match": {"one_of": value}}]}},
    }


def jwt_filters(world: World, workload: Workload) -> list[Extension]:
    rules = [
        rule
        for policy in applying_to(world, "RequestAuthentication", workload)
        for rule in policy.spec.get("jwtRules", ())
    ]
    if not rules:
        return []
    named = {f"origins-{index}": rule for index, rule in enumerate(rules)}
    requires: JwtRequirement = {
        "requires_any": {
            "requirements": [*(JwtRequirement(provider_name=name) for name in named), {"allow_missing": {}}]
        }
    }
    if required := [
        JwtRequirement(provider_name=name) for name, rule in named.items() if rule.get("presence") == "REQUIRED"
    ]:
        requires = {"requires_all": {"requirements": [*required, requires]}}
    providers = {name: _provider(world, rule) for name, rule in named.items()}
    everywhere: list[RequirementRule] = [{"match": {"prefix": "/"}, "requires": requires}]
    return [
        extension(
            "filters.http.jwt_authn.v3.JwtAuthentication",
            **JwtAuthentication(providers=providers, rules=everywhere, bypass_cors_preflight=True),
        )
    ]


def _provider(world: World, rule: JSONMapping) -> JwtProvider:
    fetched = world.get(KEY_SET, "", key_set_uri(rule))
    return {
        "issuer": rule.get("issuer"),
        "audiences": rule.get("audiences"),
        "local_jwks": {"inline_string": rule.get("jwks") or (fetched.spec["jwks"] if fetched else NOBODYS_KEY)},
        "forward": rule.get("forwardOriginalToken"),
        "forward_payload_header": rule.get("outputPayloadToHeader"),
        "from_headers": [
            {"name": from_header["name"], "value_prefix": from_header.get("prefix")}
            for from_header in rule.get("fromHeaders", ())
        ],
        "from_params": rule.get("fromParams"),
        "from_cookies": rule.get("fromCookies"),
        "claim_to_headers": [
            {"header_name": output_claim_to_header["header"], "claim_name": output_claim_to_header["claim"]}
            for output_claim_to_header in rule.get("outputClaimToHeaders", ())
        ],
        "payload_in_metadata": "payload",
        "normalize_payload_in_metadata": {
            "space_delimited_claims": ["scope", "permission", *rule.get("spaceDelimitedClaims", ())]
        },
        "clear_route_cache": True,
    }
