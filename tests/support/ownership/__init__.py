"""A model-based test that a service never runs twice, loses no acknowledged record, and always comes back.

A Compose project has three possible owners: Kubernetes workloads, the containers of ``sextant compose``, and those of
Docker's Compose. ``sequence`` plays random steps on a ``machine``, and ``model`` says what each step must leave behind.
The evidence comes from the services, which are the ``writers``, and never from Sextant's own messages.
"""
