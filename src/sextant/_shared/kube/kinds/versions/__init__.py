"""What differs by Kubernetes version, feature gate and ``--runtime-config``.

The rest of ``api`` implements the newest version. An older API is made mostly by taking away from it:

- ``release``: the newest version.
- ``profile``: what the user asked for. A server with the default profile loads only these two modules.
- ``history``: generated data on when resources, fields and gates came.
- ``gates``: the table of what each gate changes when it is off, with the rules in ``older_rules`` and ``older_cel``.
- ``removed``: the resources that only older versions have. Their defaults and conversions are in the usual tables.
- ``runtime_config``: the resources that are not served.
- ``emulation``: the sum of these for one profile, as schemas, defaults and strategies.
"""
