"""The audit Policy: the first rule that matches a request sets its audit level."""

from pathlib import Path
from typing import Annotated, Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section, read_config_file
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

Stage = Literal["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"]


class Resources(Section):
    group: str = ""
    resources: tuple[str, ...] = ()
    resource_names: tuple[str, ...] = ()

    def matches(self, info: RequestInfo) -> bool:
        if self.group not in {info.group, "*"} or (self.resource_names and info.name not in self.resource_names):
            return False
        names = {"*", f"{info.resource}/{info.subresource}".rstrip("/"), f"{info.resource}/*", f"*/{info.subresource}"}
        return not self.resources or not names.isdisjoint(self.resources)


class Rule(Section):
    level: Literal["None", "Metadata", "Request", "RequestResponse"]
    users: tuple[str, ...] = ()
    user_groups: tuple[str, ...] = ()
    verbs: tuple[str, ...] = ()
    resources: tuple[Resources, ...] = ()
    namespaces: tuple[str, ...] = ()
    urls: tuple[str, ...] = msgspec.field(default=(), name="nonResourceURLs")
    omit_stages: tuple[Stage, ...] = ()
    omit_managed_fields: bool | None = None

    def __post_init__(self) -> None:
        if self.urls and (self.resources or self.namespaces):
            raise ValueError("rules cannot apply to both regular resources and non-resource URLs")

    def matches(self, user: UserInfo, info: RequestInfo) -> bool:
        if (self.users and user.name not in self.users) or (self.verbs and info.verb not in self.verbs):
            return False
        if self.user_groups and set(self.user_groups).isdisjoint(user.groups):
            return False
        if not info.is_resource:
            is_named = any(
                info.path.startswith(url[:-1]) if url.endswith("*") else info.path == url for url in self.urls
            )
            return is_named or not (self.urls or self.resources or self.namespaces)
        if self.urls or (self.namespaces and info.namespace not in self.namespaces):
            return False
        return not self.resources or any(resource.matches(info) for resource in self.resources)


class Policy(ConfigFile):
    rules: Annotated[tuple[Rule, ...], msgspec.Meta(min_length=1)]
    metadata: JSONObject | None = None
    omit_stages: tuple[Stage, ...] = ()
    omit_managed_fields: bool = False

    def __post_init__(self) -> None:
        for rule in self.rules:
            rule.omit_stages += self.omit_stages
            if rule.omit_managed_fields is None:
                rule.omit_managed_fields = self.omit_managed_fields

    def rule_for(self, user: UserInfo, info: RequestInfo) -> Rule | None:
        """Return the first matching rule, or None if the request is not audited."""
        rule = next((rule for rule in self.rules if rule.matches(user, info)), None)
        return None if rule is None or rule.level == "None" else rule


def read_audit_policy(file: Path) -> Policy:
    return read_config_file(file, "Policy", Policy)
