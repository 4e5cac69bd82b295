"""Mistakes in a ``@crd`` class are reported by the decorator."""

from typing import Annotated

import pytest
from msgspec import Meta, Struct, defstruct

from sextant._shared.kube.client.controller.custom import CustomResource, cel, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.resources import PODS


class Tree(Struct):
    children: list[Tree]


def define(field=("size", int), **arguments):
    class Pump(CustomResource[defstruct("Spec", [field]), None]):
        pass

    return crd(**{"group": "example.com", **arguments})(Pump)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"group": "Example.com"}, "Pump: group 'Example.com'"),
        ({"version": "1.0"}, "version '1.0'"),
        ({"plural": "Pumps"}, "plural 'Pumps'"),
        ({"short": "pu"}, "lists of names"),
        ({"rules": ["self.size > 0"]}, "a list of cel"),
        ({"rules": [cel("self.sise > 0")]}, "undefined field 'sise'"),
        ({"rules": [cel("self.size")]}, "must evaluate to a bool"),
        ({"printer": {"Size": "spec.size"}}, "must begin with a dot"),
        ({"scale": (".status.size", ".spec.size")}, "must begin with .spec."),
        ({"scale": (".spec.size", ".status.size", ".metadata.name")}, "must begin with .spec. or .status."),
        ({"scale": (".spec.size", ".status.size", ".status.a", ".status.b")}, "scale has two paths"),
        ({"deprecated": "two\nlines"}, "must be one line"),
        ({"field": ("size", int | list[int])}, "Spec.size: .* has no structural schema"),
        ({"field": ("tree", Tree)}, "contains itself"),
        ({"field": ("size", Annotated[int, Meta(ge=1)], 0)}, "default of spec.size"),
        ({"field": ("size", int, "big")}, "default of spec.size"),
        ({"field": ("name", Annotated[str, Meta(pattern="(?!a)b")])}, "pattern"),
    ],
)
def test_a_mistake_is_raised_at_the_definition(arguments, message):
    with pytest.raises((TypeError, ValueError), match=message):
        define(**arguments)


def test_only_a_path_without_a_field_is_warned_about(caplog):
    paths = (".spec.size", ".spec.sise", ".metadata.name", '.status.conditions[?(@.type=="Ready")].status')
    define(printer=dict(zip("ABCD", paths, strict=True)), rules=[cel("self.size >= oldSelf.size")])
    assert caplog.messages == ["Pump has no field .spec.sise, which @crd names in printer or scale"]


@pytest.mark.parametrize("path", [".spec.size[[[", "{.spec.size}", "[0]"])
def test_a_malformed_printer_path_is_warned_about(caplog, path):
    define(printer={"Size": path})
    (message,) = caplog.messages
    assert message.startswith(f"Pump: printer 'Size': the path {path!r} ")


def test_an_annotation_may_name_a_later_class():
    assert define(("later", "DefinedLater")).__name__ == "Pump"


def test_mistakes_in_filters_and_hooks_are_raised_at_registration():
    app = Operator("pumps")
    with pytest.raises(TypeError, match="must be a string, True or False"):
        app.timer(PODS, every=1, labels={"size": 1})
    with pytest.raises(ValueError, match="expected"):
        app.daemon(PODS, labels="a in b")
    with pytest.raises(TypeError, match="must take one argument, the client"):
        app.on_startup(lambda: None)


def test_a_version_that_is_not_served_cannot_be_reconciled():
    with pytest.raises(ValueError, match="Pump has served=False"):
        Operator("pumps").reconciler(define(served=False))
