"""What ``sextant get`` prints of responses that are not tables."""

from types import SimpleNamespace

from sextant._tools.cli.commands.get import _raw
from sextant._tools.cli.kubectl.get import GetOptions, Getter


async def test_a_raw_response_keeps_its_bytes(capsysbinary):
    async def request(*_, **__):
        return SimpleNamespace(body=b"\x1f\x8b\xff")

    await _raw("/archive")(SimpleNamespace(client=SimpleNamespace(request=request)))
    assert capsysbinary.readouterr().out == b"\x1f\x8b\xff"


def test_a_watch_event_is_named_after_its_object(capsys):
    getter = Getter(GetOptions(output="name", output_watch_events=True))
    target = SimpleNamespace(type=SimpleNamespace(api_version="v1", kind="Pod"))
    getter._show_event("ADDED", target, {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}}, None)
    assert capsys.readouterr().out == "pod/web\n"


def test_a_value_keeps_its_ansi_sequences_in_a_pipe(capsys):
    getter = Getter(GetOptions(output="jsonpath={.data.k}"))
    target = SimpleNamespace(type=SimpleNamespace(api_version="v1", kind="ConfigMap"))
    getter._show_event("ADDED", target, {"metadata": {"name": "x"}, "data": {"k": "v\x1b[31mw"}}, None)
    assert capsys.readouterr().out == "v\x1b[31mw"
