"""Envoy's configuration messages as TypedDicts, so that mypy checks the fields that the generators write.

``messages.yaml`` names the messages. Each type has its message's fields in their JSON form: enums and durations are
strings, and a field that is None is absent. The types are in ``__init__.pyi``, which
scripts/generate/build_envoy_types.py writes from Envoy's descriptors whenever mypy starts.
At run time each is ``dict``, as the instances of a TypedDict are.
"""

from importlib.resources import files

from sextant._shared.foundation.formats import yamlio

MESSAGES: dict[str, str] = yamlio.load(files(__name__).joinpath("messages.yaml").read_text())
globals().update(dict.fromkeys(MESSAGES, dict))
