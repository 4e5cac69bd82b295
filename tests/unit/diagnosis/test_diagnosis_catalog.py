"""Each built-in rule is in the catalog, and the snapshot has the kinds that it reads."""

import pkgutil
import re
from importlib import import_module
from pathlib import Path

from sextant._tools.diagnosis import catalog, causes, collector, rules
from sextant._tools.diagnosis.catalog import BUILTIN_RULES

CUSTOM_KINDS = {"DestinationRule", "EnvoyFilter", "Gateway", "GatewayClass", "VirtualService"}


def test_each_check_is_in_the_catalog():
    found = (pkgutil.iter_modules(package.__path__, f"{package.__name__}.") for package in (rules, causes))
    names = {module.name for modules in found for module in modules if hasattr(import_module(module.name), "check")}
    listed = {rule.check.__module__ for rule in BUILTIN_RULES}
    assert names - listed == set(), "add these modules to BUILTIN_RULES in diagnosis/catalog.py"


def test_each_kind_that_a_rule_reads_is_collected():
    source = "".join(file.read_text() for file in Path(catalog.__file__).parent.rglob("*.py"))
    read = set(re.findall(r'snapshot\.(?:all|in_namespace|get|lacks)\("(\w+)"', source))
    collected = {*" ".join(collector._BUILT_IN.values()).split(), *CUSTOM_KINDS}
    assert "Pod" in read
    assert read - collected == set(), "add these kinds to _BUILT_IN in diagnosis/collector.py, or to CUSTOM_KINDS"
