"""Without root, a request to a service's or a pod's address leaves the machine: no page has its reader type one."""

import re

from tests.support.demos import demos


def test_no_page_takes_an_address_inside_the_cluster_for_curl():
    scripts = {demo.page: "\n".join(step.command for step in demo.steps) for demo in demos()}
    asking = re.compile(r"(\w+)=\$\([^\n]*(?:clusterIP|podIP).*curl [^\n]*\$\1\b", re.DOTALL)
    assert [page for page, script in scripts.items() if asking.search(script)] == []
