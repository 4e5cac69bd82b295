"""The matrix has a row, or a reason for none, for everything in the tables of the control plane and the store."""

import importlib
import inspect
import pkgutil
from functools import cache
from unittest.mock import MagicMock

import pytest

from bench.matrix._control_plane import admission, controllers, kinds, requests, selecting, store
from bench.matrix._control_plane.servers import plain
from bench.matrix.matrix import groups_of
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.etcd.etcd_api.grpc_services import GrpcServices
from sextant._systems.etcd.etcd_api.methods import Methods
from sextant._systems.kubernetes import apiserver
from sextant._systems.kubernetes.apiserver.admission.chain import BasePlugin
from sextant._systems.kubernetes.apiserver.handlers import patch
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS

pytestmark = pytest.mark.slow

RESOURCES = catalog().resources()


@cache
def names():
    return [name for group in groups_of("control-plane") for name in group.rows]


def subjects(topic, depth=1):
    parts = [name.split("/") for name in names()]
    return {"/".join(words[1 : 1 + depth]) for words in parts if words[0] == topic}


def classes_of_the_api_server():
    modules = [
        importlib.import_module(one.name)
        for one in pkgutil.walk_packages(apiserver.__path__, "sextant._systems.kubernetes.apiserver.")
    ]
    return {value for module in modules for value in vars(module).values() if inspect.isclass(value)}


def test_names_are_unique_and_those_that_stand_for_others_exist():
    assert len(names()) == len(set(names()))
    assert {*admission.COVERED_BY.values(), *controllers.COVERED_BY.values(), *store.COVERED_BY.values()} <= set(
        names()
    )


def test_every_kind_and_selectable_field():
    by_name = {kinds.row_name(one.api_version, one.kind): one for one in RESOURCES}
    assert by_name.keys() - subjects("kind") == {*kinds.WITHOUT_ROW, "Binding", "ComponentStatus"}
    fields = {f"{name}/{field}" for name, one in by_name.items() for field in one.field_selectors}
    missing = {field for field in fields - subjects("field", 2) if "/metadata." not in field}
    assert missing == selecting.WITHOUT_ROW.keys()


def test_every_verb_patch_type_and_subresource():
    assert {verb for one in RESOURCES for verb in one.verbs} == subjects("verb")
    assert {value for name, value in vars(patch).items() if name.endswith("_PATCH")} == requests.PATCHES.keys()
    subresources = {subresource.name for one in RESOURCES for subresource in one.subresources}
    assert subresources - subjects("subresource") == requests.SUBRESOURCES_WITHOUT_ROW.keys()


def test_every_admission_plugin_authenticator_and_authorizer():
    classes = classes_of_the_api_server()
    plugins = {vars(one)["name"] for one in classes if issubclass(one, BasePlugin) and vars(one).get("name")}
    assert plugins - {BasePlugin.name} - subjects("admission") == {*admission.COVERED_BY, *admission.WITHOUT_ROW}
    authenticators = {one.__name__ for one in classes if "authenticate_token" in vars(one)}
    assert authenticators - subjects("authenticator") == {"TokenAuthenticator", "TokenChain", "AudienceAgnosticTokens"}
    authorizers = {one.__name__.removesuffix("Authorizer") for one in classes if "authorize" in vars(one)}
    assert authorizers - subjects("authorizer") == {"", "Union", "AllowAll", "HandlerDependencies"}


def test_every_controller():
    missing = {name for name in CONTROLLERS if name.removesuffix("-controller") not in subjects("controller")}
    assert missing == {*controllers.COVERED_BY, *controllers.WITHOUT_ROW}


def test_every_call_of_etcds_api(monkeypatch):
    monkeypatch.setattr("sextant._systems.etcd.etcd_api.grpc_services.Services", MagicMock())
    monkeypatch.setattr("sextant._systems.etcd.etcd_api.grpc_services.FastPath", MagicMock())
    monkeypatch.setattr("sextant._systems.etcd.etcd_api.grpc_services.Health", MagicMock())
    monkeypatch.setattr("sextant._systems.etcd.etcd_api.methods.WatchService", MagicMock())
    services = GrpcServices(Methods(MagicMock(request_bytes=0))).services
    methods = {call.args[0].rpartition("/")[2] for call in services.method_calls}
    measured = {method for subject in subjects("etcd") for method in subject.split("+")}
    assert methods - measured == {*store.COVERED_BY, *store.WITHOUT_ROW}


def test_only_what_a_server_assigns_is_no_difference():
    def pod(uid, image):
        return {"metadata": {"uid": uid, "creationTimestamp": uid, "labels": {}}, "spec": {"image": image}}

    assert plain(pod("1", "web")) == plain(pod("2", "web") | {"kind": "Pod"}) != plain(pod("1", "db"))
