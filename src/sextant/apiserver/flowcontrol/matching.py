"""Matching of requests against FlowSchemas."""

from sextant.apiserver.authn.serviceaccount import split_user_name
from sextant.apiserver.request.path import RequestInfo
from sextant.apiserver.request.user import UserInfo
from sextant.foundation.jsonio import JSONObject


def matches(schema: JSONObject, user: UserInfo, info: RequestInfo) -> bool:
    key, covers = ("resourceRules", _covers_resource) if info.is_resource else ("nonResourceRules", _covers_path)
    return any(
        any(_is_subject(subject, user) for subject in rule.get("subjects") or ())
        and any(
            _lists(resource_rule, "verbs", info.verb) and covers(resource_rule, info)
            for resource_rule in rule.get(key) or ()
        )
        for rule in schema["spec"].get("rules") or ()
    )


def _is_subject(subject: JSONObject, user: UserInfo) -> bool:
    match subject:
        case {"kind": "User", "user": {"name": name}}:
            return name in {"*", user.name}
        case {"kind": "Group", "group": {"name": name}}:
            return name == "*" or name in user.groups
        case {"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": name}}:
            account = split_user_name(user.name)
            return account is not None and account[0] == namespace and name in {"*", account[1]}
    return False


def _covers_resource(rule: JSONObject, info: RequestInfo) -> bool:
    return (
        _lists(rule, "apiGroups", info.group)
        and _lists(rule, "resources", f"{info.resource}/{info.subresource}".rstrip("/"))
        and (_lists(rule, "namespaces", info.namespace) if info.namespace else bool(rule.get("clusterScope")))
    )


def _covers_path(rule: JSONObject, info: RequestInfo) -> bool:
    urls = rule.get("nonResourceURLs") or ()
    return any(info.path == url or info.path.startswith(url.removesuffix("*").removesuffix("/") + "/") for url in urls)


def _lists(rule: JSONObject, key: str, value: str) -> bool:
    listed = rule.get(key) or ()
    return "*" in listed or value in listed
