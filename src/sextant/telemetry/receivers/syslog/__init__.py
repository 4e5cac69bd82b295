"""The ``syslog`` receiver."""
