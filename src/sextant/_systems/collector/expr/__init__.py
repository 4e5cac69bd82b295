"""The expression language of log operators: ``body matches "^ERROR" and attributes.level != "debug"``."""
