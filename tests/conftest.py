"""Settings shared by all tests, and the fixtures of whole clusters, which start when a test asks for them.

Property tests give the same examples every time, unless ``--hypothesis-profile explore`` is given.
"""

import os
import signal
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from tests.support.browsers import page
from tests.support.clusters import api_cluster, kubectl, node_cluster, pods
from tests.support.docker.engines import docker, real_docker, rootless_docker
from tests.support.releases import last_release, release_tree, sixth_release
from tests.support.stalls import steady_time

__all__ = [
    "api_cluster",
    "docker",
    "kubectl",
    "last_release",
    "node_cluster",
    "page",
    "pods",
    "real_docker",
    "release_tree",
    "rootless_docker",
    "sixth_release",
    "steady_time",
]

pytest_plugins = [
    "tests.support.collecting",
    "tests.support.engines",
    "tests.support.tiers",
    "tests.support.scheduling",
    "tests.support.portable",
    "tests.support.cpu_times",
    "tests.support.resuming",
    "tests.support.skips",
    "tests.support.skip_summary",
    "tests.support.temporary_folders",
]

# A shell's background job ignores SIGINT, and its children would inherit that. Tests send it to them as Ctrl-C.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# No test may use the logins or credential helpers of whoever runs it.
os.environ["DOCKER_CONFIG"] = str(Path(__file__).with_name("no-docker-config"))
# Nor may `sextant dev` download OpenTelemetry's distributions.
os.environ["SEXTANT_NO_INSTRUMENT"] = "1"
# Hundreds of clusters would each copy the package. The shared cluster with a node and the upgrades' tests do.
os.environ.setdefault("SEXTANT_PRIVATE_COPY", "0")

SLOW_MACHINES = [HealthCheck.too_slow]

settings.register_profile("fixed", derandomize=True, deadline=None, suppress_health_check=SLOW_MACHINES)
settings.register_profile("explore", deadline=None, suppress_health_check=SLOW_MACHINES, print_blob=True)
settings.load_profile("fixed")


def pytest_configure(config: pytest.Config) -> None:
    # Hypothesis says this of its own generator on Python 3.14, when the collector shows it no referrer.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed an object")
    # Python 3.15 says this of protobuf's json_format, which reads both alphabets of base64 as the URL-safe one.
    config.addinivalue_line("filterwarnings", "ignore:invalid character:FutureWarning:google.protobuf.json_format")
    # Tests fork beside the thread of pytest-xdist. Before Python 3.15 this warning could not become an error.
    config.addinivalue_line("filterwarnings", "ignore:This process .* is multi-threaded:DeprecationWarning")
    if config.getoption("hypothesis_profile") != "explore":
        # Hypothesis parses every imported source file for constants to draw, and has no setting against it. That is
        # slow, and makes the examples depend on the tests that ran before.
        pytest.MonkeyPatch().setattr(providers, "is_local_module_file", lambda _path: False)
