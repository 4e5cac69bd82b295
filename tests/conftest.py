"""Settings shared by all tests, and the fixtures of whole clusters, which start when a test asks for them.

Property tests give the same examples every time, unless ``--hypothesis-profile explore`` is given.
"""

import gc
import os
import re
import signal
from functools import cache
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from xdist.scheduler.loadscope import LoadScopeScheduling

from tests.support.browsers import page
from tests.support.clusters import api_cluster, kubectl, node_cluster, pods
from tests.support.releases import each_release, first_release, last_release, second_release
from tests.support.stalls import steady_time

__all__ = [
    "api_cluster",
    "each_release",
    "first_release",
    "kubectl",
    "last_release",
    "node_cluster",
    "page",
    "pods",
    "second_release",
    "steady_time",
]

pytest_plugins = ["tests.support.engines", "tests.support.tiers", "tests.support.cpu_times", "tests.support.skips"]

# A shell's background job ignores SIGINT, and its children would inherit that. Tests send it to them as Ctrl-C.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# No test may use the logins or credential helpers of whoever runs it.
os.environ["DOCKER_CONFIG"] = str(Path(__file__).with_name("no-docker-config"))

SLOW_MACHINES = [HealthCheck.too_slow]

settings.register_profile("fixed", derandomize=True, deadline=None, suppress_health_check=SLOW_MACHINES)
settings.register_profile("explore", deadline=None, suppress_health_check=SLOW_MACHINES, print_blob=True)
settings.load_profile("fixed")


class GroupsInFiles(LoadScopeScheduling):
    """``--dist loadgroup``, with the groups read from the files: those of pytest-xdist 3.8 get lost in pytest 9.2.

    The tests of a file run on one worker in their order; files that name the same group share that worker.
    """

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        return group_of(self.config.rootpath / file) or file


@cache
def group_of(file: Path) -> str:
    found = re.search(r'xdist_group\("([^"]+)"\)', file.read_text())
    return found[1] if found else ""


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> GroupsInFiles | None:
    return GroupsInFiles(config, log) if config.getvalue("dist") == "loadgroup" else None


def pytest_collection_finish() -> None:
    """Keep modules and tests out of later collections, each of which would stall the servers under test."""
    gc.collect()
    gc.freeze()
