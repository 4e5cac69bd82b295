"""Recording and alerting rules: rule files, evaluation, alert state and rule unit tests."""
