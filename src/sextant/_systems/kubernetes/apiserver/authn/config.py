"""An AuthenticationConfiguration: the issuers whose JSON Web Tokens are accepted, and how claims become a user."""

from functools import cache
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from sextant._shared.kube.apimachinery.cel import Program, compile_expression
from sextant._shared.kube.apimachinery.cel.types import DYN, STRING, map_of
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section, read_config_file

_HTTPS = Annotated[str, msgspec.Meta(pattern=r"^https://[^/?#@]+(/[^?#]*)?$")]


@cache
def expression_over(variable: str, source: str) -> Program:
    return compile_expression(source, {variable: map_of(STRING, DYN)})


class Issuer(Section):
    url: _HTTPS
    audiences: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    discovery_url: _HTTPS | None = msgspec.field(default=None, name="discoveryURL")
    certificate_authority: str = ""
    audience_match_policy: Literal["", "MatchAny"] = ""


class Claim(Section):
    claim: str = ""
    expression: str = ""

    def __post_init__(self) -> None:
        if bool(self.claim) == bool(self.expression):
            raise ValueError("exactly one of claim and expression is required")
        if self.expression:
            expression_over("claims", self.expression)


class PrefixedClaim(Claim):
    prefix: str | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if bool(self.claim) != (self.prefix is not None):
            raise ValueError('prefix is required with claim ("" for none), and not allowed with expression')


class ClaimRule(Claim):
    required_value: str = ""
    message: str = ""


class Extra(Section):
    key: str
    value_expression: str

    def __post_init__(self) -> None:
        domain, _, path = self.key.partition("/")
        if not path or self.key != self.key.lower() or f".{domain}".endswith((".k8s.io", ".kubernetes.io")):
            raise ValueError(f"key {self.key!r} must be a lower-case path under a domain of your own")
        expression_over("claims", self.value_expression)


class UserRule(Section):
    expression: str
    message: str = ""

    def __post_init__(self) -> None:
        expression_over("user", self.expression)


class ClaimMappings(Section):
    username: PrefixedClaim
    groups: PrefixedClaim | None = None
    uid: Claim | None = None
    extra: tuple[Extra, ...] = ()


class JWTConfig(Section):
    issuer: Issuer
    claim_mappings: ClaimMappings
    claim_validation_rules: tuple[ClaimRule, ...] = ()
    user_validation_rules: tuple[UserRule, ...] = ()

    def __post_init__(self) -> None:
        name = self.claim_mappings.username.expression
        others = [claim_validation_rule.expression for claim_validation_rule in self.claim_validation_rules]
        others += [mapping.value_expression for mapping in self.claim_mappings.extra]
        if "claims.email" in name.replace("?", "") and not any("email_verified" in other for other in (name, *others)):
            raise ValueError("claims.email_verified must be checked when claims.email is used for the username")


class AnonymousCondition(Section):
    path: str


class Anonymous(Section):
    enabled: bool = False
    conditions: tuple[AnonymousCondition, ...] = ()


class AuthenticationConfig(ConfigFile):
    jwt: tuple[JWTConfig, ...] = ()
    anonymous: Anonymous | None = None

    def __post_init__(self) -> None:
        if len({authenticator.issuer.url for authenticator in self.jwt}) < len(self.jwt):
            raise ValueError("each issuer's url may be listed once")


def read_authentication_config(file: Path) -> AuthenticationConfig:
    return read_config_file(file, "AuthenticationConfiguration", AuthenticationConfig)
