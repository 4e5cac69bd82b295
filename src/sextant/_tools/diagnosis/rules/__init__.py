"""The built-in rules, one per module. ``failures`` and ``failed_calls`` pick from logs and flows what they explain."""
