"""Groups that are served in the process give way to API services."""

from sextant._systems.kubernetes.apiserver.request.delegates import Delegate, Delegates


def test_an_api_service_hides_every_mounted_version_of_its_group_from_discovery():
    delegates = Delegates()
    newer, older, other = Delegate("a", "v2", print), Delegate("a", "v1", print), Delegate("b", "v1", print)
    for one in (newer, older, other):
        delegates.mount(one)
    delegates.put(remote := Delegate("a", "v1", repr))
    assert delegates.all() == [other, remote]
    assert (delegates.get("a", "v1"), delegates.get("a", "v2")) == (remote, newer)
    delegates.remove("a", "v1")
    assert delegates.all() == [newer, older, other]
