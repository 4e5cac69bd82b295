"""Matching of requests against FlowSchemas."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import split_user_name
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo
from sextant._systems.kubernetes.apiserver.request.user import UserInfo


def matches(schema: JSONObject, user: UserInfo, info: RequestInfo) -> bool:
    key, covers = ("resourceRules", _covers_resource) if info.is_resource else ("nonResourceRules", _covers_path)
    for rule in schema["spec"].get("rules") or ():
        for subject in rule.get("subjects") or ():
            if _is_subject(subject, user):
                for policy_rule in rule.get(key) or ():
                    if _lists(policy_rule, "verbs", info.verb) and covers(policy_rule, info):
                        return True
                break
    return False


def _is_subject(subject: JSONObject, user: UserInfo) -> bool:
    kind = subject.get("kind")
    if kind == "Group" and (group := subject.get("group")):
        return group.get("name") == "*" or group.get("name") in user.groups
    if kind == "User" and (named := subject.get("user")):
        return named.get("name") in ("*", user.name)
    if kind == "ServiceAccount" and (named := subject.get("serviceAccount")) and (own := split_user_name(user.name)):
        return named.get("namespace") == own[0] and named.get("name") in ("*", own[1])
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
