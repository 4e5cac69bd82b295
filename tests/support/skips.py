"""A pytest plugin that skips the tests marked ``root`` without root's privileges, and adds ``--strict-skips``.

With that option, a skip that ``EXPECTED`` does not list is a failure. CI uses it, so that a peer that did not install
or a release missing from the history cannot pass unnoticed.
"""

import sys
from fnmatch import fnmatchcase

import pytest

from tests.support.privileges import why_unprivileged

# (test file, reason), both as glob patterns
EXPECTED = [
    # Peers and outside data that scripts/install/install_peers.sh does not install.
    ("*/test_e2e_csi.py", "hostpathplugin is not installed"),
    ("*", "the WebAssembly module * is not installed*"),
    ("*/test_apiserver_beside_the_original.py", "no CustomResourceDefinitions in *"),
    ("*/test_runtime_trees.py", "image archives absent: *"),
    ("*/test_runtime_trees.py", "kaniko is not installed"),
    ("*/test_runtime_trees.py", "ko is not installed"),
    # What depends on the kernel or the file system, which no package supplies.
    ("*/test_runtime_crun.py", "needs crun, and cgroups that are not hybrid"),
    ("*/test_runtime_crun.py", "no cgroup v2 hierarchy is mounted"),
    ("*/test_runtime_plugins.py", "needs crun, and cgroups that are not hybrid"),
    ("*/test_e2e_pod_features.py", "this kernel has no idmapped overlayfs"),
    ("*/test_e2e_pod_features.py", "the kernel module br_netfilter is not loaded"),
    ("*/test_e2e_machines.py", "this kernel has no VXLAN"),
    ("*/test_e2e_ha_faults.py", "this kernel has no VXLAN"),
    ("*/test_cluster_confinement.py", "the kernel has no Landlock"),
    ("*/test_foundation_aio.py", "this system has no such writes: *"),
    ("*/test_foundation_aio.py", "the file system of * has no direct writes: *"),
    ("*/test_store_appending.py", "the system does not write by itself under *"),
    # Covered by another test.
    ("*/test_docs_demos.py", "today's page is new or shows the same, and is run"),
]
if sys.version_info >= (3, 15):  # it has no build for this Python
    EXPECTED.append(("*", "onnxruntime is not installed"))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--strict-skips", action="store_true", help="fail on skips not listed in tests/support/skips.py")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("root") and (reason := why_unprivileged()):
        pytest.skip(reason)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    return fail_if_unexpected((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return fail_if_unexpected((yield), collector.config)


def reason_of(skipped: pytest.TestReport | pytest.CollectReport) -> str:
    return skipped.longrepr[2].removeprefix("Skipped: ")


def fail_if_unexpected(report: pytest.TestReport | pytest.CollectReport, config: pytest.Config):
    if report.skipped and config.getoption("strict_skips") and not hasattr(report, "wasxfail"):
        file, reason = report.nodeid.partition("::")[0], reason_of(report)
        if not any(fnmatchcase(file, files) and fnmatchcase(reason, reasons) for files, reasons in EXPECTED):
            report.outcome = "failed"
            report.longrepr = f"unexpected skip: {reason} (run `make peers`, or list it in tests/support/skips.py)"
    return report
