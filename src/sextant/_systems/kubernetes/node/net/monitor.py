"""Runs the node's self-test at start and then periodically, and words its result for a Node condition."""

import asyncio
import logging
from ipaddress import IPv4Network

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.programs import ProgramError
from sextant._shared.foundation.remedies import with_remedy
from sextant._systems.kubernetes.node.net.causes import find_cause, find_overlap
from sextant._systems.kubernetes.node.net.routes import networks_of
from sextant._systems.kubernetes.node.net.selftest import SelfTest

PASSED = "a packet from the pod network went through a Service, and cluster DNS answered"
PASSED_WITHOUT_DNS = "a packet from the pod network went through a Service; cluster DNS is disabled, and not tested"
TIMEOUTS_SECONDS, PATIENT_TIMEOUTS_SECONDS = (0.5, 2.0, 5.0), (30.0,)
"""The attempts of a test, and those that follow unless the failure has an evident cause: the machine may be slow."""

logger = logging.getLogger("sextant.node.network")


class ServiceMonitor:
    """The self-test's verdict: ``problem`` is why it failed, and ``untested`` why it did not run; else both are "".

    ``problem`` is None before the first test.
    """

    def __init__(self, bridge: str, pod_cidr: str, service_cidr: str) -> None:
        self._bridge = bridge
        self._pod_cidr = pod_cidr
        self._service_cidr = service_cidr
        self._has_bridge = False
        self.test = SelfTest(bridge, pod_cidr, service_cidr)
        self.problem: str | None = None
        self.untested = ""
        self.overlap = ""
        """Another program's route into the pod or Service range, with the remedy. The test may pass in spite of it."""

    async def check(self, dns_address: str, name: str) -> None:
        """Test once, asking ``dns_address`` for ``name``, and log a changed verdict."""
        try:
            self.overlap = await find_overlap(self._bridge, self._pod_cidr, self._service_cidr)
        except ProgramError as error:
            logger.info("the host's routes were not checked: %s", one_sentence(error))
        before = self.problem, self.untested
        self.problem, self.untested = await self._verdict(dns_address, name)
        if self.problem or self.untested:
            self.test.close()  # perhaps it is the probes that somebody has damaged
        if (self.problem, self.untested) == before:
            return
        if self.problem:
            logger.warning("%s", self.problem)
        else:
            passed = PASSED if dns_address else PASSED_WITHOUT_DNS
            logger.info("%s", f"Services are not tested: {self.untested}" if self.untested else passed)

    async def _verdict(self, dns_address: str, name: str) -> tuple[str, str]:
        try:
            if reason := await self._why_untestable():
                return "", reason
            return await self._run(dns_address, name), ""
        except OSError as error:
            return "", f"no network namespace can be made for it: {one_sentence(error)}"
        except ProgramError as error:
            problem = f"nothing can be attached to the pod bridge: {one_sentence(error)}"
            return with_remedy(problem, "restart the cluster"), ""

    async def _run(self, dns_address: str, name: str) -> str:
        problem = ""
        for timeouts in (TIMEOUTS_SECONDS, PATIENT_TIMEOUTS_SECONDS):
            if (failure := await self.test.run(dns_address, name, timeouts)) is None:
                return ""
            cause = await find_cause(failure.hook, self._bridge, self._pod_cidr)
            problem = with_remedy(f"{failure.symptom}: {cause.text}", cause.remedy)
            if cause.is_evident:
                break
        return problem

    async def _why_untestable(self) -> str:
        if not self._has_bridge:
            self._has_bridge = IPv4Network(self._pod_cidr) in await asyncio.to_thread(networks_of, self._bridge)
        if not self._has_bridge:
            return "a CNI plug-in or another runtime connects the pods"
        return ""
